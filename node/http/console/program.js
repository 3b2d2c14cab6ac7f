// The cluster's program: the revisions of its source file, the text of one, and the difference between two.

import { get } from "./api.js";
import { el, prose, section, table } from "./dom.js";
import { time } from "./format.js";
import { live, nodeName, once } from "./live.js";
import { may, session } from "./main.js";
import { difference, sourceText } from "./source.js";

/**
 * @typedef {object} Revision
 * @property {number} revision
 * @property {number | null} rollback_to The earlier revision with the same text.
 * @property {string} author
 * @property {number} at_us
 * @property {string} file
 * @property {{name: string, version: number}[]} types
 * @property {string[]} nodes
 */

/** @type {import("./dom.js").Column<Revision>[]} */
const COLUMNS = [
  { title: "Revision", cell: revisionLink },
  { title: "Time", cell: ({ at_us }) => time(at_us) },
  { title: "Author", cell: ({ author }) => el("bdi", null, author) },
  { title: "File", cell: ({ file }) => el("bdi", null, file) },
  { title: "Types", cell: ({ types }) => types.map(({ name, version }) => `${name} v${version}`).join(", ") },
  { title: "Runs on", cell: ({ nodes }) => nodes.filter(answers).map(nodeName).join(", ") || "No node" },
];

/**
 * @param {HTMLElement} root
 * @param {string[]} parts One revision to show, or two to compare.
 * @param {AbortSignal} signal
 */
export function show(root, parts, signal) {
  root.append(el("h1", null, "Program"));
  if (session.cluster?.limited) {
    root.append(el("p", { class: "empty" }, prose("Only the tenant `default` can read the program.")));
    return;
  }
  const [first, second] = parts;
  const about = "The source files that nodes have run, the newest first.";
  root.append(section("Revisions", about, live(signal, 5000, (signal) => revisions(parts, signal)).element));
  if (second) {
    root.append(section("Changes", `From revision ${first} to revision ${second}.`, changes(first, second, signal)));
  } else if (first) {
    root.append(section("Source", `The text of revision ${first}.`, source(first, signal, sourceText)));
  }
}

/**
 * @param {string[]} shown The revisions in the page's address.
 * @param {AbortSignal} signal
 */
async function revisions(shown, signal) {
  /** @type {{revisions: Revision[]}} */
  const { revisions } = await get("/console/program", signal);
  revisions.reverse();
  const numbers = revisions.map(({ revision }) => String(revision));
  const empty = "None. No node has run a source file.";
  return [
    table(COLUMNS, revisions, { caption: "Revisions", key: ({ revision }) => revision, empty }),
    numbers.length > 1 && may("operate") && compareForm(numbers, shown),
  ];
}

/** @param {Revision} revision */
function revisionLink({ revision, rollback_to: restored }) {
  const mark = restored !== null && el("span", { class: "badge" }, `rollback to ${restored}`);
  return [el("a", { href: `#/program/${revision}` }, `Revision ${revision}`), " ", mark];
}

/**
 * The cluster remembers the revision that a node ran last, even while the node is down.
 * @param {string} node
 */
function answers(node) {
  return session.cluster?.nodes.find(({ name }) => name === node)?.answers ?? true;
}

/**
 * Makes the choice of two revisions. It starts with the shown revision or the newest, and the one before it.
 * @param {string[]} numbers The newest first.
 * @param {string[]} shown
 */
function compareForm(numbers, shown) {
  const to = shown.at(-1) || numbers[0];
  const from = shown.length > 1 ? shown[0] : (numbers[numbers.indexOf(to) + 1] ?? to);
  /** @type {(name: string, chosen: string) => HTMLElement} */
  const choice = (name, chosen) => {
    const options = numbers.map((value) => el("option", { "data-key": value, selected: value === chosen }, value));
    return el("label", null, name, el("select", { name, "aria-label": name }, options));
  };
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const values = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget)).values();
    location.hash = `#/program/${[...values].join("/")}`;
  };
  const fields = [choice("From revision", from), choice("To revision", to)];
  return el("form", { class: "row", "aria-label": "Compare", onsubmit }, fields, el("button", null, "Compare"));
}

/**
 * @param {string} older
 * @param {string} newer
 * @param {AbortSignal} signal
 */
function changes(older, newer, signal) {
  return source(older, signal, (before) => [source(newer, signal, (after) => difference(before, after))]);
}

/**
 * Reads the text of a revision, and draws it.
 * @param {string} revision
 * @param {AbortSignal} signal
 * @param {(source: import("./source.js").Source) => import("./dom.js").Child[]} draw
 */
function source(revision, signal, draw) {
  if (!may("operate")) return el("p", { class: "empty" }, prose("Reading the source needs the role `operate`."));
  return once(signal, `/console/program/${encodeURIComponent(revision)}`, draw);
}
