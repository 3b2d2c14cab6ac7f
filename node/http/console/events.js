// The page Events: the consumers of events, the problems that this page has seen come and go, and the audit log.

import { auditLog } from "./audit.js";
import { eventConsumers } from "./consumers.js";
import { el, fill, section, table } from "./dom.js";
import { time } from "./format.js";
import { nodeName } from "./live.js";
import { watchCluster } from "./main.js";

/** @typedef {import("./cluster.js").Cluster} Cluster */

const SEEN_MAX = 100;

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
    changes.push(`${cluster.outage?.what ?? "The outage has ended"}.`);
  }
  for (const text of changes.filter(Boolean)) {
    seen = [{ id: (seen[0]?.id ?? 0) + 1, atUs, text }, ...seen].slice(0, SEEN_MAX);
  }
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
  root.append(
    el("h1", null, "Events"),
    eventConsumers(signal),
    section("Nodes and outages", "Seen since the console was opened, while its tab was visible.", list),
    auditLog(signal),
  );
}
