// The audit logs of all nodes, with a readable name for each request.

import { get } from "./api.js";
import { el, prose, section, table } from "./dom.js";
import { inline, time } from "./format.js";
import { lacking, live, nodeName } from "./live.js";
import { may, session } from "./main.js";

/** @typedef {{time: string, subject: string, tenant?: string, what: any, actor?: any, outcome: string, why?: string}} Line */

const DETAIL_MAX = 200;
/** Arguments that mean nothing to a reader. */
const OMITTED = ["public_key", "instance"];

/**
 * The names of requests, by the path of their variants. Any other request is named after its innermost variant.
 * @type {Record<string, string | ((details: any) => string)>}
 */
const NAMES = {
  "Cluster.Certificate": "Issue certificate or token",
  "Cluster.Drain": ({ draining }) => (draining ? "Drain node" : "Undo drain"),
  "Cluster.Forsake": "Abandon the data of a lost node",
  "Cluster.Migrate": "Move shards",
  "Cluster.Remove": "Remove node",
  "Cluster.Revoke": "Revoke certificate or token",
  "Cluster.Set": "Change setting",
  "Cluster.SetTenant": "Add or change tenant",
  "Cluster.Token": "Create join token",
  "Cluster.TokenForHolder": "Create join token with the authority's key",
  "DeadLettersOf.Drop": "Drop dead letters",
  "DeadLettersOf.Retry": "Retry dead letters",
  Deploy: ({ check }) => (check ? "Check deploy" : "Deploy"),
  Drain: "Stop node",
  LeaveBackend: "Switch device to its fallback",
  LogLevel: "Change log level",
  Retry: "Retry device",
  Rollback: ({ check }) => (check ? "Check rollback" : "Roll back"),
  StopActor: ({ frees }) => (frees ? "Delete actor" : "Stop actor"),
  "Table.Events.Delete": "Delete consumer",
  "Table.Events.Open": "Open consumer",
};

/**
 * Finds the innermost request. A request is a variant, as in `"Status"` or `{"Set": {…}}`. It wraps another either
 * directly, or in its field `request` or `action`.
 * @param {any} what
 * @returns {{path: string[], details: any}}
 */
function unwrap(what) {
  if (!(what instanceof Object)) return { path: [String(what)], details: undefined };
  const [name, content] = Object.entries(what)[0];
  const wrapped = content?.request ?? content?.action ?? content;
  if (!isVariant(wrapped)) return { path: [name], details: content };
  const { path, details } = unwrap(wrapped);
  return { path: [name, ...path], details: content.node ? { node: content.node, ...details } : details };
}

/** @param {unknown} value */
function isVariant(value) {
  return /^[A-Z][A-Za-z]*$/.test(String(value instanceof Object ? Object.keys(value) : value));
}

/**
 * Describes an audited request by its name and its arguments.
 * @param {Line} line
 */
function request({ what, actor }) {
  const { path, details } = unwrap(what);
  const words = path[path.length - 1].replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  const name = NAMES[path.join(".")] ?? words;
  const shown = details instanceof Object ? { ...details } : details;
  for (const field of OMITTED) delete shown?.[field];
  const text = inline(actor ?? shown) ?? "";
  const cut = text.length > DETAIL_MAX ? `${text.slice(0, DETAIL_MAX)}…` : text;
  const title = typeof name === "string" ? name : name(details);
  return el("div", { class: "wide" }, title, el("small", { class: "value" }, cut));
}

/** @param {AbortSignal} signal */
async function lines(signal) {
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

/** @param {AbortSignal} signal */
export function auditLog(signal) {
  const content =
    may("operate") && !session.cluster?.limited
      ? live(signal, 5000, lines).element
      : el("p", { class: "empty" }, prose("The audit log needs the role `operate` in the tenant `default`."));
  return section("Audit log", "The last 100 changes that operators and programs have requested.", content);
}
