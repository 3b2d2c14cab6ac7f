// The overview of the cluster: its problems, its nodes and their devices, and the map of its shards.

import { el, fill, prose, section, table } from "./dom.js";
import { bytes, count, duration, plural } from "./format.js";
import { nodeName } from "./live.js";
import { watchCluster } from "./main.js";
import { movesCard, nodeSymbol, shardMap } from "./shards.js";

/**
 * The answer of `/console/cluster`. The metrics of a node that does not answer are null. `limited` explains why a
 * tenant's certificate gets no devices and owners.
 * @typedef {{
 *   name: string, leader: number | null, agreed: boolean, lease: string | null, limited: string | null,
 *   you: {role: string, tenant: string}, holder: string, other_tenants: string[],
 *   outage: {what: string, remedy: string} | null,
 *   problems: {severity: "warning" | "error", text: string, node: number | null}[],
 *   nodes: Member[], devices: Device[],
 *   owners: {device: number | null, shards: Ranges}[],
 *   moving: Move | null, planned: Move[], balancer_waits: string | null,
 * }} Cluster
 * @typedef {{
 *   number: number, name: string, address: string, zone: string | null, release: string, role: string | null,
 *   draining: boolean, answers: boolean, is_heard: boolean, why: string | null, state: string, shards: number | null,
 *   uptime_ms: number | null, asks_p50_us: number | null, asks_p99_us: number | null,
 * }} Member
 * @typedef {{
 *   number: number, node: number, name: string, kind: string, state: string | null, detail: string | null,
 *   shards: number, actors: number | null, memory_bytes: number | null, handled_per_s: number | null,
 *   inbox_used: number | null, inbox_slots: number | null, wait_p99_us: number | null,
 *   checkpoint_age_ms: number | null, replicas: number[], in_sync: number[],
 * }} Device
 * @typedef {{from: number, to: number, shards: Ranges}} Move From one device to another.
 * @typedef {[number, number][]} Ranges Of shards, each without its end.
 */

export const LIMITED =
  "Only the tenant `default` may see and operate the whole cluster. This tenant's actors are on the page Actors.";

/**
 * Shows the view.
 * @param {HTMLElement} root
 * @param {string[]} _parts
 * @param {AbortSignal} signal
 */
export function show(root, _parts, signal) {
  const top = el("div", { class: "stack" });
  const side = el("div", { class: "stack" });
  const map = shardMap();
  const glance = el("div", { class: "glance" }, map.card, side);
  root.append(top, glance);
  watchCluster(signal, (cluster) => {
    glance.hidden = Boolean(cluster.limited);
    fill(top, summary(cluster));
    map.draw(cluster);
    fill(side, nodesCard(cluster), movesCard(cluster));
  });
}

/**
 * Summarizes the cluster's health in a few words.
 * @param {Cluster} cluster
 */
function headline({ outage, nodes, problems }) {
  if (outage) return outage.what;
  const silent = nodes.filter((node) => !node.answers).map((node) => node.number);
  if (silent.length === 1) return `Node ${nodeName(silent[0])} does not answer`;
  if (silent.length > 1) return `${silent.length} of ${nodes.length} nodes do not answer`;
  return problems.length ? `${plural(problems.length, "thing needs", "things need")} attention` : "All is well";
}

/**
 * Tells whether some nodes do not answer, and all shards are on the others. Their actors may still be unavailable, for
 * example behind a full quota.
 * @param {Cluster} cluster
 */
function isTakenOver({ nodes, devices, owners, limited }) {
  const silent = nodes.filter((node) => !node.answers).map((node) => node.number);
  const isStranded = devices.some((device) => device.shards > 0 && silent.includes(device.node));
  return !limited && silent.length > 0 && !isStranded && owners.every(({ device }) => device !== null);
}

/** @param {Cluster} cluster */
function summary(cluster) {
  const { nodes, devices, problems, outage } = cluster;
  /** @param {"actors" | "memory_bytes" | "handled_per_s"} figure */
  const sum = (figure) =>
    devices.some((device) => device[figure] !== null)
      ? devices.reduce((total, device) => total + (device[figure] ?? 0), 0)
      : null;
  const answering = nodes.filter((node) => node.answers).length;
  const warning = problems.length > 0 || answering < nodes.length || !cluster.agreed;
  const tone = outage || problems.some(({ severity }) => severity === "error") ? "error" : warning ? "warning" : "good";
  const about =
    "An actor is a small piece of state, such as one account, that handles its messages one at a time. " +
    "A cluster spreads actors over its nodes, and takes each message to the right one.";
  const isQuiet = problems.length === 0 && !cluster.limited;
  const lead = outage
    ? el("p", { class: "remedy" }, prose(outage.remedy))
    : el("p", { class: "about" }, isQuiet ? about : isTakenOver(cluster) && "The other nodes own all shards.");
  // Nodes that answer but have no quorum serve nothing, so their count would mislead.
  const answers = cluster.agreed ? { "Nodes that answer": `${answering} of ${nodes.length}` } : { Quorum: "lost" };
  const figures = facts({
    ...answers,
    Actors: count(sum("actors")),
    "Messages a second": count(sum("handled_per_s")),
    Memory: bytes(sum("memory_bytes")),
    Leader: cluster.leader === null ? "none" : `node ${nodeName(cluster.leader)}`,
    Lease: cluster.lease?.replace(/000ms$/, " s") ?? "–",
  });
  const title = el("h1", null, el("span", { class: "if-stale" }, "Last known: "), headline(cluster));
  return el(
    "section",
    { class: `card summary ${tone}`, "aria-label": "Summary" },
    el("div", { class: "stack", "aria-live": "polite" }, title, lead),
    cluster.limited ? facts(answers) : figures,
    cluster.limited && el("p", { class: "notice" }, prose(LIMITED)),
    problemList(problems),
  );
}

/** @param {Cluster["problems"]} problems */
export function problemList(problems) {
  const labels = { warning: "Warning: ", error: "Error: " };
  const items = problems.map(({ severity, text }) =>
    el("li", { class: `notice ${severity}` }, el("b", null, labels[severity]), prose(text)),
  );
  return items.length > 0 && el("ul", { class: "problems", "aria-label": "Problems" }, items);
}

/**
 * Lists values with their names.
 * @param {Record<string, import("./dom.js").Child>} figures
 */
export function facts(figures) {
  const pairs = Object.entries(figures).map(([name, value]) => [el("dt", null, name), el("dd", null, value)]);
  return el(
    "dl",
    { class: "facts" },
    pairs.map((pair) => el("div", null, pair)),
  );
}

/** @param {Cluster} cluster */
function nodesCard(cluster) {
  const about =
    "A node is one process. Its devices, a GPU or CPU threads each, run the actors. The leader gives every node a " +
    "short lease; if one runs out, other nodes take over from their replicas of its checkpoints.";
  return section(
    "Nodes",
    about,
    cluster.nodes.map((node) => nodeRow(cluster, node)),
  );
}

/**
 * Shows a node's state in words.
 * @param {Member} node
 */
export function nodeState(node) {
  const tone = !node.answers ? "error" : node.draining || !node.is_heard ? "warning" : "good";
  const text = !node.answers ? "does not answer" : node.draining ? (node.shards ? "draining" : "drained") : node.state;
  return el("span", { class: `badge ${tone}` }, text);
}

/**
 * @param {Cluster} cluster
 * @param {Member} node
 */
function nodeRow(cluster, node) {
  const name = `Node ${nodeName(node.number)}`;
  const uptime = node.uptime_ms !== null && `uptime ${duration(node.uptime_ms * 1000)}`;
  const zone = node.zone && `zone ${node.zone}`;
  const details = [node.address, zone, node.role !== "leader" && node.role, node.release, uptime];
  const asks = `Asks: p50 ${duration(node.asks_p50_us)}, p99 ${duration(node.asks_p99_us)}`;
  return el(
    "article",
    { class: "node", "aria-label": name, "data-key": node.number },
    el(
      "div",
      { class: "row" },
      el("h3", null, nodeSymbol(node.number), el("a", { href: `#/nodes/${node.number}` }, name)),
      nodeState(node),
      cluster.leader === node.number && el("span", { class: "badge" }, "leader"),
      node.asks_p99_us !== null && el("small", { class: "asks" }, asks),
    ),
    el("small", null, details.filter(Boolean).join(" · ")),
    deviceTable(cluster, node),
  );
}

/**
 * @param {Cluster} cluster
 * @param {Member} node
 */
export function deviceTable(cluster, node) {
  const devices = cluster.devices.filter((device) => device.node === node.number);
  const caption = `Devices of node ${nodeName(node.number)}`;
  return table(DEVICE_COLUMNS, devices, { caption, key: (row) => row.number, empty: "No devices." });
}

/** @param {Device} device */
function inbox({ inbox_used: used, inbox_slots: slots }) {
  return used === null || !slots ? "–" : `${Math.round((100 * used) / slots)} %`;
}

/** @param {Device} device */
function copies({ replicas, in_sync: inSync }) {
  const lines = replicas.map((node) =>
    el("div", null, `node ${nodeName(node)}`, !inSync.includes(node) && " (behind)"),
  );
  return lines.length ? lines : "none";
}

/** @param {Device} device */
function checkpointAge({ checkpoint_age_ms: ageMs }) {
  return ageMs === null ? "–" : `${duration(ageMs * 1000)} ago`;
}

/** @type {import("./dom.js").Column<Device>[]} */
const DEVICE_COLUMNS = [
  { title: "Device", cell: (device) => el("span", { title: device.kind }, `${device.number} · ${device.name}`) },
  { title: "State", cell: ({ state, detail }) => [state ?? "–", detail && el("small", null, prose(detail))] },
  { title: "Shards", numeric: true, cell: (device) => count(device.shards) },
  { title: "Actors", numeric: true, cell: (device) => count(device.actors) },
  { title: "Memory", numeric: true, cell: (device) => bytes(device.memory_bytes) },
  { title: "Messages/s", numeric: true, cell: (device) => count(device.handled_per_s) },
  { title: "Inbox", numeric: true, cell: inbox },
  { title: "Wait p99", numeric: true, cell: (device) => duration(device.wait_p99_us) },
  { title: "Checkpoint", numeric: true, cell: checkpointAge },
  { title: "Replicas on", cell: copies },
];
