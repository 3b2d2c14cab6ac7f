// The map of the shards: the node that owns each, and the moves since the page was opened.
//
// Every node has a shape and a colour. All cells of one style form one SVG path, so the map needs few elements.

import { el, fill, section, svg } from "./dom.js";
import { count, plural, time } from "./format.js";
import { nodeName } from "./live.js";

/** @typedef {import("./cluster.js").Cluster} Cluster */
/** @typedef {import("./cluster.js").Ranges} Ranges */
/** @typedef {{device: number, node: number} | null} Owner */

const SIDE = 64;
const SHARDS = SIDE * SIDE;
const CELL = 10;
const MARKED_US = 20e6;
const MOVES_MAX = 6;
const LABELLED_MIN = 4 * SIDE;
/** The average width of a label's letters. */
const LETTER_WIDTH = 12;
const COLOURS = 7;
/** Outlines within a cell, from its top left corner: square, disc, triangle, diamond, plus, bar, wedge, pillar. */
const SHAPES = [
  "m1.5 1.5h7v7h-7z",
  "m1.2 5a3.8 3.8 0 1 0 7.6 0a3.8 3.8 0 1 0-7.6 0z",
  "m5 .8l4.4 8h-8.8z",
  "m5 .5l4.5 4.5-4.5 4.5-4.5-4.5z",
  "m3.6 1h2.8v2.6h2.6v2.8h-2.6v2.6h-2.8v-2.6h-2.6v-2.8h2.6z",
  "m.8 3.2h8.4v3.6h-8.4z",
  "m1 1h8l-8 8z",
  "m3.2 .8h3.6v8.4h-3.6z",
];
/** The outline for each CSS class that is not a node's. */
const MARKS = { moved: "h10v10h-10z", moving: "m.6 .6h8.8v8.8h-8.8z", silent: "m2 2l6 6m0-6l-6 6", free: "m4 5h2" };
const NUMBERS = Array.from({ length: SHARDS }, (_, shard) => shard);

/** @type {Owner[]} */
let owners = [];
/** When each shard last changed its owner. */
const movedUs = new Float64Array(SHARDS);
/** @type {{atUs: number, shards: number, way: string}[]} The newest first. */
let moves = [];

/** @param {Ranges} ranges */
function expand(ranges) {
  return ranges.flatMap(([first, end]) => NUMBERS.slice(first, end));
}

/** @param {Owner} owner */
function ownerName(owner) {
  return owner ? `node ${nodeName(owner.node)}, device ${owner.device}` : "no device";
}

/**
 * @param {Owner} from
 * @param {Owner} to
 */
function describeWay(from, to) {
  if (!from || from.device !== to?.device) return `from ${ownerName(from)} to ${ownerName(to)}`;
  return `from node ${nodeName(from.node)} to node ${nodeName(to.node)}, which took over device ${to.device}`;
}

/**
 * @param {Cluster} cluster
 * @param {number | null} number
 * @returns {Owner}
 */
function ownerOf(cluster, number) {
  const device = cluster.devices.find((device) => device.number === number);
  return device ? { device: device.number, node: device.node } : null;
}

/**
 * Records which device owns each shard, and the moves since the last call.
 * @param {Cluster} cluster
 * @param {number} atUs
 */
export function recordOwners(cluster, atUs) {
  /** @type {Owner[]} */
  const now = NUMBERS.map(() => null);
  for (const { device, shards } of cluster.owners) {
    const owner = ownerOf(cluster, device);
    for (const shard of expand(shards)) now[shard] = owner;
  }
  /** @type {Map<string, number>} */
  const ways = new Map();
  owners.forEach((before, shard) => {
    if (before?.device === now[shard]?.device && before?.node === now[shard]?.node) return;
    const way = describeWay(before, now[shard]);
    ways.set(way, (ways.get(way) ?? 0) + 1);
    movedUs[shard] = atUs;
  });
  moves = [...[...ways].map(([way, shards]) => ({ atUs, shards, way })), ...moves].slice(0, MOVES_MAX);
  owners = now;
}

/** @param {number} node */
function nodeLook(node) {
  return { class: `node-${(node - 1) % COLOURS}`, outline: SHAPES[(node - 1) % SHAPES.length] };
}

/** @param {keyof typeof MARKS} mark */
function markLook(mark) {
  return { class: mark, outline: MARKS[mark] };
}

/** @param {{class: string, outline: string}} look */
function sample(look) {
  const path = svg("path", { class: look.class, d: `M0 0${look.outline}` });
  return svg("svg", { class: "cells sample", viewBox: `0 0 ${CELL} ${CELL}`, "aria-hidden": "true" }, path);
}

/**
 * Draws the shape that stands for a node on the map.
 * @param {number} node
 */
export function nodeSymbol(node) {
  return sample(nodeLook(node));
}

/**
 * Groups the shards by their appearance on the map.
 * @param {Cluster} cluster
 */
function classify(cluster) {
  const nodes = cluster.nodes.map((node) => {
    const shards = NUMBERS.filter((shard) => owners[shard]?.node === node.number);
    const text = `Node ${nodeName(node.number)}: ${plural(shards.length, "shard")}${node.answers ? "" : ", does not answer"}`;
    return { shards, text, look: node.answers ? nodeLook(node.number) : markLook("silent") };
  });
  const recentUs = Date.now() * 1000 - MARKED_US;
  /** @type {(mark: keyof typeof MARKS, name: string, shards: number[]) => typeof nodes} */
  const marked = (mark, name, shards) =>
    shards.length ? [{ shards, text: `${name}: ${count(shards.length)}`, look: markLook(mark) }] : [];
  return [
    ...nodes,
    ...marked(
      "free",
      "Without an owner",
      NUMBERS.filter((shard) => !owners[shard]),
    ),
    ...marked("moving", "Moving", expand(cluster.moving?.shards ?? [])),
    ...marked(
      "moved",
      "Just moved",
      NUMBERS.filter((shard) => movedUs[shard] > recentUs),
    ),
  ];
}

/**
 * Describes where a shard is.
 * @param {Cluster} cluster
 * @param {number} shard
 */
function describe(cluster, shard) {
  const { moving, nodes } = cluster;
  const facts = [`Shard ${shard} is on ${ownerName(owners[shard])}`];
  if (nodes.some((node) => node.number === owners[shard]?.node && !node.answers)) facts.push("which does not answer");
  const target = moving && expand(moving.shards).includes(shard) ? ownerOf(cluster, moving.to) : null;
  if (target) facts.push(`moving to ${ownerName(target)}`);
  else if (movedUs[shard]) facts.push(`since ${time(movedUs[shard])}`);
  return `${facts.join(", ")}.`;
}

/**
 * Describes a running or planned move.
 * @param {Cluster} cluster
 * @param {import("./cluster.js").Move} move
 */
export function describeMove(cluster, { from, to, shards }) {
  const way = describeWay(ownerOf(cluster, from), ownerOf(cluster, to));
  return `${plural(expand(shards).length, "shard")} ${way}`;
}

/**
 * Lists the move that is running, and the latest that were seen.
 * @param {Cluster} cluster
 */
export function movesCard(cluster) {
  /** @type {(when: string, what: string) => HTMLElement} */
  const item = (when, what) => el("li", null, el("span", { class: "muted" }, when), " ", what);
  const items = [
    ...(cluster.moving ? [item("now", describeMove(cluster, cluster.moving))] : []),
    ...moves.map(({ atUs, shards, way }) => item(time(atUs), `${plural(shards, "shard")} ${way}`)),
  ];
  return section(
    "Moves",
    "Shards move with their actors when a node joins, drains or dies, and to even out the load.",
    items.length
      ? el("ol", { class: "moves" }, items)
      : el("p", { class: "empty" }, "Nothing has moved since this page was opened."),
  );
}

/**
 * Orders the shards by their current owners, because round-robin placement interleaves them by number. The order is
 * then kept, so that a shard that moves changes its appearance and not its place.
 */
function byOwner() {
  /** @param {number} shard */
  const rank = (shard) => (owners[shard] ? owners[shard].node * SHARDS + owners[shard].device : -1);
  return [...NUMBERS].sort((a, b) => rank(a) - rank(b));
}

/**
 * Writes a node's name on each long run of its cells.
 * @param {number[]} order The shard of each cell.
 */
function labels(order) {
  const nodes = order.map((shard) => owners[shard]?.node);
  const ends = [...NUMBERS.filter((cell) => cell > 0 && nodes[cell] !== nodes[cell - 1]), SHARDS];
  return ends.map((end, i) => {
    const first = ends[i - 1] ?? 0;
    if (end - first < LABELLED_MIN || nodes[first] === undefined) return null;
    const [x, y] = [(SIDE / 2) * CELL, Math.round((first + end) / 2 / SIDE) * CELL];
    return label(`Node ${nodeName(nodes[first])}`, x, y);
  });
}

/**
 * Writes a name on a plate, around a point. A long name is condensed to the width of the map.
 * @param {string} name
 * @param {number} x
 * @param {number} y
 */
function label(name, x, y) {
  const textLength = Math.min(name.length * LETTER_WIDTH, (SIDE - 4) * CELL);
  const width = textLength + 2 * CELL;
  const plate = svg("rect", { x: x - width / 2, y: y - 2 * CELL, width, height: 4 * CELL });
  return svg("g", { class: "label" }, plate, svg("text", { x, y, textLength, lengthAdjust: "spacingAndGlyphs" }, name));
}

/** Makes the card with the map, and the function that draws a state of the cluster in it. */
export function shardMap() {
  /** The shard of each cell, row by row. */
  let order = byOwner();
  /** @type {number | null} The cell that is pointed at. */
  let cursor = null;
  /** @type {Cluster} */
  let cluster;

  const cells = svg("g");
  const ring = svg("path", { class: "cursor" });
  const viewBox = `0 0 ${SIDE * CELL} ${SIDE * CELL}`;
  const picture = svg("svg", { class: "cells", role: "img", viewBox }, cells, ring);
  const readout = el("p", { class: "about readout", role: "status", "aria-label": "Shard" });
  const legend = el("ul", { class: "legend", "aria-label": "Shards by node" });
  /** @param {number} cell */
  const corner = (cell) => `M${(cell % SIDE) * CELL} ${Math.floor(cell / SIDE) * CELL}`;

  /** @param {number | null} cell */
  function point(cell) {
    cursor = cell;
    ring.setAttribute("d", cell === null ? "" : `${corner(cell)}m-2-2h14v14h-14z`);
    fill(readout, cell === null ? "Point at a shard, or use the arrow keys." : describe(cluster, order[cell]));
  }

  /** @param {Cluster} latest */
  function draw(latest) {
    cluster = latest;
    const cellOf = new Uint16Array(SHARDS);
    order.forEach((shard, cell) => (cellOf[shard] = cell));
    const groups = classify(cluster);
    const paths = groups.map(({ shards, look }) =>
      svg("path", { class: look.class, d: shards.map((shard) => corner(cellOf[shard]) + look.outline).join("") }),
    );
    // The marks come last in the legend, and lie beneath the shapes.
    fill(cells, paths.reverse(), labels(order));
    fill(
      legend,
      groups.map(({ look, text }) => el("li", null, sample(look), text)),
    );
    picture.setAttribute("aria-label", `${count(SHARDS)} shards. ${groups.map(({ text }) => text).join(". ")}.`);
    point(cursor);
  }

  /** @param {PointerEvent} event */
  function onpointer(event) {
    const { left, top, width } = picture.getBoundingClientRect();
    /** @param {number} offset */
    const index = (offset) => Math.max(0, Math.min(SIDE - 1, Math.floor((offset / width) * SIDE)));
    point(index(event.clientY - top) * SIDE + index(event.clientX - left));
  }

  /** @param {KeyboardEvent} event */
  function onkeydown(event) {
    const at = cursor ?? 0;
    const targets = { ArrowLeft: at - 1, ArrowRight: at + 1, ArrowUp: at - SIDE, ArrowDown: at + SIDE };
    const target = Reflect.get({ ...targets, Home: 0, End: SHARDS - 1 }, event.key);
    if (target === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    if (target >= 0 && target < SHARDS) point(target);
  }

  const map = el("div", { class: "map", role: "application", "aria-label": "Shard map", tabindex: 0 }, picture);
  map.onpointermove = map.onpointerdown = onpointer;
  map.onpointerleave = (event) => event.pointerType === "mouse" && document.activeElement !== map && point(null);
  map.onkeydown = onkeydown;
  map.onfocus = () => point(cursor ?? 0);
  map.onblur = () => point(null);

  const choice = el("select", { "aria-label": "Order of the shards" });
  choice.append(new Option("Grouped"), new Option("By number"));
  choice.onchange = () => {
    order = choice.selectedIndex === 0 ? byOwner() : NUMBERS;
    draw(cluster);
  };

  const about = `Each actor belongs to one of these ${count(SHARDS)} shards, and each shard to one device.`;
  return { card: section("Shards", about, map, legend, el("div", { class: "map-foot" }, readout, choice)), draw };
}
