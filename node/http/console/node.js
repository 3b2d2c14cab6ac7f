// One node: its problems, its devices, and the replicas that it stores for other nodes.

import { deviceTable, facts, nodeState, problemList } from "./cluster.js";
import { el, fill, prose, section, table } from "./dom.js";
import { count, duration } from "./format.js";
import { nodeName } from "./live.js";
import { watchCluster } from "./main.js";
import { drainButton } from "./operate.js";

/** @typedef {import("./cluster.js").Cluster} Cluster */
/** @typedef {import("./cluster.js").Member} Member */

/**
 * @param {HTMLElement} root
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export function show(root, [number], signal) {
  watchCluster(signal, (cluster) => {
    const node = cluster.nodes.find((node) => String(node.number) === number);
    fill(
      root,
      el("nav", { "aria-label": "Breadcrumb" }, el("a", { href: "#/" }, "Cluster")),
      el("h1", null, `Node ${node ? nodeName(node.number) : number}`),
      node ? cards(cluster, node) : el("p", { class: "empty" }, "The cluster has no such node."),
    );
  });
}

/**
 * @param {Cluster} cluster
 * @param {Member} node
 */
function cards(cluster, node) {
  const status = section(
    "Status",
    null,
    el("div", { class: "row" }, nodeState(node), !cluster.limited && drainButton(node)),
    node.why && el("p", { class: "notice error" }, prose(node.why)),
    problemList(cluster.problems.filter((problem) => problem.node === node.number)),
    facts({
      Address: node.address,
      Zone: node.zone || "–",
      Role: node.role ?? "–",
      Release: node.release || "–",
      Uptime: duration(node.uptime_ms === null ? null : node.uptime_ms * 1000),
      Shards: count(node.shards),
      "Asks p50": duration(node.asks_p50_us),
      "Asks p99": duration(node.asks_p99_us),
    }),
  );
  if (cluster.limited) return [status];
  const replicas = table(
    [
      { title: "Device", cell: (device) => `${device.number} · ${device.name}` },
      { title: "Runs on", cell: (device) => `node ${nodeName(device.node)}` },
      { title: "Shards", numeric: true, cell: (device) => count(device.shards) },
      { title: "Replica", cell: (device) => (device.in_sync.includes(node.number) ? "in sync" : "behind") },
    ],
    cluster.devices.filter((device) => device.replicas.includes(node.number)),
    { caption: "Replicas", key: (device) => device.number, empty: "The node stores no replicas." },
  );
  const about = "The node can take over a device of another node while its replica is in sync.";
  return [status, section("Devices", null, deviceTable(cluster, node)), section("Replicas", about, replicas)];
}
