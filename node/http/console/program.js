// The cluster's program: the revisions of its source file, and the text of one.

import { get } from "./api.js";
import { el, prose, section, table } from "./dom.js";
import { time } from "./format.js";
import { live, nodeName, once } from "./live.js";
import { may, session } from "./main.js";

/**
 * @typedef {object} Revision
 * @property {number} revision
 * @property {string} author
 * @property {number} at_us
 * @property {string} file
 * @property {{name: string, version: number}[]} types
 * @property {string[]} nodes
 */

/** @type {import("./dom.js").Column<Revision>[]} */
const COLUMNS = [
  { title: "Revision", cell: ({ revision }) => el("a", { href: `#/program/${revision}` }, `Revision ${revision}`) },
  { title: "Time", cell: ({ at_us }) => time(at_us) },
  { title: "Author", cell: ({ author }) => el("bdi", null, author) },
  { title: "File", cell: ({ file }) => el("bdi", null, file) },
  { title: "Types", cell: ({ types }) => types.map(({ name, version }) => `${name} v${version}`).join(", ") },
  { title: "Runs on", cell: ({ nodes }) => nodes.map(nodeName).join(", ") || "No node" },
];

/** @param {AbortSignal} signal */
async function revisions(signal) {
  /** @type {{revisions: Revision[]}} */
  const { revisions } = await get("/console/program", signal);
  const empty = "None. No node has run a source file.";
  return [table(COLUMNS, revisions.reverse(), { caption: "Revisions", key: ({ revision }) => revision, empty })];
}

/**
 * @param {string} revision
 * @param {AbortSignal} signal
 */
function source(revision, signal) {
  if (!may("operate")) return el("p", { class: "empty" }, prose("Reading the source needs the role `operate`."));
  return once(signal, `/console/program/${encodeURIComponent(revision)}`, (found) => [el("pre", null, found.source)]);
}

/**
 * @param {HTMLElement} root
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export function show(root, [revision], signal) {
  root.append(el("h1", null, "Program"));
  if (session.cluster?.limited) {
    root.append(el("p", { class: "empty" }, prose("Only the tenant `default` can read the program.")));
    return;
  }
  const about = "The source files that nodes have run, the newest first.";
  root.append(section("Revisions", about, live(signal, 5000, revisions).element));
  if (revision) root.append(section("Source", `The text of revision ${revision}.`, source(revision, signal)));
}
