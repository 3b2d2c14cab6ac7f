// The event log: the problems that this page has seen come and go, and the audit logs of all nodes.

import { get } from "./api.js";
import { el, fill, prose, section, table } from "./dom.js";
import { inline, time } from "./format.js";
import { lacking, live, nodeName } from "./live.js";
import { may, session, watchCluster } from "./main.js";

/** @typedef {import("./cluster.js").Cluster} Cluster */
/** @typedef {{time: string, subject: string, tenant?: string, what: any, actor?: any, outcome: string, why?: string}} Line */

const SEEN_MAX = 100;
const DETAIL_MAX = 200;

/** @type {{id: number, atUs: number, text: string}[]} The newest first. */
let seen = [];
/** @type {Cluster | undefined} */
let last;

/**
 * Records how the cluster has changed since its last answer.
 * @param {Cluster} cluster
 * @param {number} atUs
 */
export function recordEvents(cluster, atUs) {
  const before = last ?? cluster;
  last = cluster;
  const changes = cluster.nodes.map((node) => {
    const old = before.nodes.find(({ number }) => number === node.number);
    const name = `Node ${nodeName(node.number)}`;
    if (!old) return `${name} has joined.`;
    if (old.answers !== node.answers) return node.answers ? `${name} answers again.` : `${name} has stopped answering.`;
    return cluster.leader === node.number && before.leader !== node.number ? `${name} has become the leader.` : "";
  });
  const left = before.nodes.filter((old) => !cluster.nodes.some(({ number }) => number === old.number));
  changes.push(...left.map(({ number, name }) => `Node ${number} (${name}) was removed.`));
  if (before.outage?.what !== cluster.outage?.what) {
    changes.push(`${cluster.outage?.what ?? "All actors are available again"}.`);
  }
  for (const text of changes.filter(Boolean)) {
    seen = [{ id: (seen[0]?.id ?? 0) + 1, atUs, text }, ...seen].slice(0, SEEN_MAX);
  }
}

/**
 * Describes an audited request by its name and its arguments.
 * @param {Line} line
 */
function request({ what, actor }) {
  const inner = what?.Cluster ?? what;
  /** @type {[string, any]} */
  const [name, details] = inner instanceof Object ? Object.entries(inner)[0] : [String(inner), undefined];
  const words = details?.frees ? "DeleteActor" : name;
  const text = inline(actor ?? (details?.public_key ? { ...details, public_key: undefined } : details)) ?? "";
  const cut = text.length > DETAIL_MAX ? `${text.slice(0, DETAIL_MAX)}…` : text;
  return el(
    "div",
    { class: "wide" },
    words.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`),
    el("small", { class: "value" }, cut),
  );
}

/** @param {AbortSignal} signal */
async function auditLog(signal) {
  /** @type {{events: {node: number, line: Line}[], silent: import("./live.js").Silent}} */
  const { events, silent } = await get("/console/events", signal);
  const rows = table(
    [
      {
        title: "Time",
        cell: ({ node, line }) => [time(Date.parse(line.time) * 1000), el("small", null, `node ${nodeName(node)}`)],
      },
      {
        title: "By",
        cell: ({ line }) => [el("bdi", null, line.subject), line.tenant && el("small", null, `tenant ${line.tenant}`)],
      },
      { title: "Request", cell: ({ line }) => request(line) },
      {
        title: "Outcome",
        cell: ({ line }) => [line.outcome, line.why && el("small", { class: "wide" }, prose(line.why))],
      },
    ],
    events,
    { caption: "Audit log", empty: "No change is recorded." },
  );
  return [lacking(silent), rows];
}

/**
 * @param {HTMLElement} root
 * @param {string[]} _parts
 * @param {AbortSignal} signal
 */
export function show(root, _parts, signal) {
  const list = el("div");
  watchCluster(signal, () => {
    const rows = table(
      [
        { title: "Seen at", cell: (event) => time(event.atUs) },
        { title: "Event", cell: (event) => event.text },
      ],
      seen,
      { caption: "Cluster events", key: (event) => event.id, empty: "Nothing has happened yet." },
    );
    fill(list, rows);
  });
  const audit =
    may("operate") && !session.cluster?.limited
      ? live(signal, 5000, auditLog).element
      : el("p", { class: "empty" }, prose("The audit log needs the role `operate` in the tenant `default`."));
  root.append(
    el("h1", null, "Events"),
    section("Nodes and outages", "Seen since the console was opened, while its tab was visible.", list),
    section("Audit log", "The last 100 changes that operators and programs have requested.", audit),
  );
}
