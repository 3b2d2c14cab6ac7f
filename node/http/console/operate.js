// The operator's actions. Each shows a preview and asks for confirmation. Without the role, the view has no controls.

import { get, poll } from "./api.js";
import { LIMITED, facts, nodeState } from "./cluster.js";
import { confirmAction } from "./dialog.js";
import { el, failure, fill, prose, section, table } from "./dom.js";
import { bytes, count, time } from "./format.js";
import { lacking, nodeName } from "./live.js";
import { may, session, watchCluster } from "./main.js";
import { describeMove, nodeSymbol } from "./shards.js";

/**
 * The answer of `/console/operate`.
 * @typedef {{
 *   settings: Setting[], tenants: Tenant[], revoked: {serial: string, expires_s: number}[], files: string,
 *   backups: {path: string, at_us: number}[],
 *   certificate: {subject: string, role: string, tenant: string, serial: string, expires_s: number | null},
 * }} Facts
 * @typedef {{name: string, value: string, about: string, rule: string, fixed: boolean}} Setting
 * @typedef {{name: string, quota: Amounts, uses: Amounts}} Tenant
 * @typedef {Record<"actors" | "memory_bytes" | "messages_per_s", number | null>} Amounts
 */
/**
 * The answer of `/console/issued`.
 * @typedef {{issued: Issued[], silent: import("./live.js").Silent}} Records
 * @typedef {{
 *   serial: string, name: string, is_token: boolean, grant: {tenant: string, role: string} | null, issued: string,
 *   by: string, expires_s: number | null,
 * }} Issued
 */
/** @typedef {import("./cluster.js").Cluster} Cluster */
/** @typedef {import("./dom.js").Child} Child */

/** Says that an action has ended, so that its outcome is shown at once. */
const actions = new EventTarget();

/**
 * Shows the view.
 * @param {HTMLElement} root
 * @param {string[]} _parts
 * @param {AbortSignal} signal
 */
export function show(root, _parts, signal) {
  const top = el("div", { class: "stack" });
  const problem = el("div", { class: "stack", hidden: true });
  const rest = el("div", { class: "stack" });
  root.append(el("h1", null, "Operate"), top, problem, rest);
  /** @type {Facts | undefined} */
  let known;
  /** @type {Records | undefined} */
  let records;
  const draw = () => {
    const { cluster } = session;
    if (!cluster) return;
    if (cluster.limited) {
      fill(top, el("p", { class: "notice" }, prose(LIMITED)));
      fill(rest, known && section("This console's certificate", null, ownCertificate(known.certificate)));
      return;
    }
    const right = el("div", { class: "stack" }, rebalanceCard(cluster), known && backupCard(known));
    fill(top, roleNote(), el("div", { class: "columns" }, drainCard(cluster), right));
    if (known) fill(rest, settingsCard(known), tenantsCard(known), certificatesCard(known, records));
  };
  const load = async () => {
    try {
      known = await get("/console/operate", signal);
      draw();
      if (may("operate") && !session.cluster?.limited) records = await get("/console/issued", signal);
      problem.hidden = true;
      draw();
    } catch (error) {
      fill(problem, failure(error));
      problem.hidden = false;
    }
  };
  watchCluster(signal, draw);
  actions.addEventListener("done", load, { signal });
  poll(signal, 5000, load);
}

function roleNote() {
  if (may("operate")) return el("p", { class: "about" }, "Each action shows a preview before it runs.");
  const text =
    `This console has the role \`${session.you.role}\`, so it is read-only. Actions need a token or a ` +
    "certificate with the role `operate`.";
  return el("p", { class: "notice" }, prose(text));
}

/**
 * @param {string} action
 * @param {Record<string, unknown>} parameters
 */
async function run(action, parameters) {
  const done = await confirmAction(action, parameters);
  actions.dispatchEvent(new Event("done"));
  return done;
}

/**
 * Makes a button for an action, if the role allows it.
 * @param {string} text
 * @param {string} action
 * @param {Record<string, unknown>} parameters
 * @param {string} [name] The accessible name, where the text alone does not say what it acts on.
 */
function button(text, action, parameters, name) {
  return may("operate") && el("button", { "aria-label": name, onclick: () => run(action, parameters) }, text);
}

/**
 * Makes a form whose fields are the parameters of an action, if the role allows it.
 * @param {string} text
 * @param {string} action
 * @param {Child[]} fields
 * @param {string} [name] The accessible name of the form and its button.
 */
function form(text, action, fields, name = text) {
  /** @param {SubmitEvent} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.currentTarget);
    const values = [...new FormData(form)].map(([field, value]) => [field, String(value).trim()]);
    if (await run(action, Object.fromEntries(values))) form.reset();
  };
  const submit = el("button", { "aria-label": name }, text);
  return may("operate") && el("form", { class: "row", "aria-label": name, onsubmit }, ...fields, submit);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Record<string, unknown>} attributes
 */
function field(label, name, attributes) {
  return el("label", null, label, el("input", { name, size: 14, autocomplete: "off", ...attributes }));
}

/**
 * Makes the last column of a table, with each row's control, if the role allows it.
 * @template Row
 * @param {(row: Row) => Child} cell
 * @returns {import("./dom.js").Column<Row>[]}
 */
function controls(cell) {
  return may("operate") ? [{ title: el("span", { class: "unseen" }, "Action"), numeric: true, cell }] : [];
}

/** @param {import("./cluster.js").Member} node */
export function drainButton({ number, draining }) {
  const name = draining ? `Undo the drain of node ${number}` : `Drain node ${number}`;
  return button(draining ? "Undo" : "Drain", "drain", { node: number, undo: draining }, name);
}

/** @param {Cluster} cluster */
function drainCard({ nodes }) {
  /** @type {import("./dom.js").Column<import("./cluster.js").Member>[]} */
  const columns = [
    {
      title: "Node",
      cell: (node) => [nodeSymbol(node.number), el("a", { href: `#/nodes/${node.number}` }, nodeName(node.number))],
    },
    { title: "State", cell: nodeState },
    { title: "Shards", numeric: true, cell: (node) => count(node.shards) },
  ];
  columns.push(...controls(drainButton));
  const about = "Drain a node before maintenance: it gets no more shards, and the next rebalance moves its own away.";
  return section("Drain", about, table(columns, nodes, { caption: "Nodes", key: (node) => node.number }));
}

/** @param {Cluster} cluster */
function rebalanceCard(cluster) {
  const { moving, planned, balancer_waits: waits } = cluster;
  const lines = [
    ...(moving ? [`Moving ${describeMove(cluster, moving)}.`] : []),
    ...planned.map((move) => `Planned: ${describeMove(cluster, move)}.`),
    ...(waits ? [`The balancer waits: ${waits}`] : []),
  ];
  return section(
    "Rebalance",
    "Moves shards until every device has its share.",
    (lines.length ? lines : ["No shards are moving."]).map((line) => el("p", null, prose(line))),
    el("div", { class: "row" }, button("Rebalance", "rebalance", {})),
  );
}

/** @param {Facts} facts */
function backupCard({ files, backups }) {
  const about = ["Writes all actors, as of one moment, to a new directory in ", el("code", null, files), "."];
  /** @type {import("./dom.js").Column<Facts["backups"][0]>[]} */
  const columns = [
    { title: "Made", cell: (backup) => time(backup.at_us) },
    { title: "Directory", cell: (backup) => el("bdi", { class: "value" }, backup.path) },
  ];
  const options = { caption: "Newest backups", empty: "The directory contains no backup." };
  return section(
    "Back up",
    about,
    el("div", { class: "row" }, button("Back up", "backup", {})),
    may("operate") && table(columns, backups, { ...options, key: (backup) => backup.path }),
  );
}

/** @param {Facts} facts */
function settingsCard({ settings }) {
  /** @param {Setting} setting */
  const editor = ({ name, value, fixed }) => {
    const input = el("input", { name: "value", value, size: 10, "aria-label": name });
    const fields = [el("input", { type: "hidden", name: "name", value: name }), input];
    return !fixed && form("Change", "setting", fields, `Change ${name}`);
  };
  const items = settings.map((setting) => {
    const rule = setting.fixed ? "It cannot be changed here." : setting.rule && `Allowed: ${setting.rule}`;
    const about = [el("small", null, prose(setting.about)), el("small", null, prose(rule))];
    const value = setting.value ? el("b", null, setting.value) : el("span", { class: "muted" }, "empty");
    const label = el("div", null, el("code", null, setting.name), ": ", value, about);
    return el("li", { "data-key": setting.name }, label, editor(setting));
  });
  return section("Settings", "They apply to the whole cluster.", el("ul", { class: "settings" }, items));
}

/** @param {Facts} facts */
function tenantsCard({ tenants }) {
  /** @type {(title: string, amount: keyof Amounts, format: typeof count) => import("./dom.js").Column<Tenant>} */
  const usage = (title, amount, format) => ({
    title,
    numeric: true,
    cell: ({ uses, quota }) => `${format(uses[amount])} of ${quota[amount] === null ? "any" : format(quota[amount])}`,
  });
  const columns = [
    { title: "Tenant", cell: (/** @type {Tenant} */ tenant) => tenant.name },
    usage("Actors", "actors", count),
    usage("Memory", "memory_bytes", bytes),
    usage("Messages/s", "messages_per_s", count),
    ...controls((/** @type {Tenant} */ { name }) => button("Remove", "remove-tenant", { name }, `Remove ${name}`)),
  ];
  return section(
    "Tenants",
    "Teams that share the cluster, each with its own actors and quotas.",
    table(columns, tenants, { caption: "Tenants", key: (tenant) => tenant.name, empty: "There are no tenants." }),
    form("Add or change tenant", "tenant", [
      field("Name", "name", { required: true }),
      field("Actors", "actors", { placeholder: "1000000" }),
      field("Memory", "memory", { placeholder: "4GiB" }),
      field("Messages a second", "messages", { placeholder: "50000" }),
    ]),
    may("operate") && el("small", null, prose("An empty quota stays as it is, and `none` removes it.")),
  );
}

/** @param {Facts["certificate"]} certificate */
function ownCertificate({ subject, role, tenant, serial, expires_s: expiresS }) {
  const expires = expiresS && time(expiresS * 1e6);
  return facts({ Subject: subject, Role: role, Tenant: tenant, "Serial number": serial, Expires: expires ?? "–" });
}

/**
 * @param {Records} records
 * @param {Facts["revoked"]} revoked
 */
function issuedTable({ issued, silent }, revoked) {
  /** @param {Issued} row */
  const control = ({ serial, name, expires_s: expiresS }) => {
    if (revoked.some((one) => one.serial === serial)) return "revoked";
    if (expiresS !== null && expiresS * 1000 < Date.now()) return "expired";
    return button("Revoke", "revoke", { serial }, `Revoke ${name}`);
  };
  /** @type {import("./dom.js").Column<Issued>[]} */
  const columns = [
    { title: "Holder", cell: ({ name, serial }) => [el("bdi", null, name), el("small", null, serial)] },
    { title: "Kind", cell: (row) => (row.is_token ? "token" : "certificate") },
    { title: "Role", cell: ({ grant }) => (grant ? [grant.role, el("small", null, `tenant ${grant.tenant}`)] : "–") },
    { title: "Issued", cell: (row) => [time(Date.parse(row.issued) * 1000), el("small", null, `by ${row.by}`)] },
    { title: "Expires", cell: (row) => time(row.expires_s && row.expires_s * 1e6) },
    ...controls(control),
  ];
  const options = { caption: "Issued certificates", empty: "The nodes have no record of any." };
  const rows = table(columns, issued, { ...options, key: (row) => row.serial });
  return [el("h3", null, "Issued"), ...lacking(silent), el("div", { class: "history", tabindex: 0 }, rows)];
}

/**
 * @param {Facts} facts
 * @param {Records | undefined} records
 */
function certificatesCard({ certificate, revoked, files }, records) {
  const roles = ["observe", "use", "operate"].map((role) => el("option", null, role));
  /** @type {import("./dom.js").Column<Facts["revoked"][0]>[]} */
  const columns = [
    { title: "Serial number", cell: (row) => el("code", null, row.serial) },
    { title: "Expires", cell: (row) => time(row.expires_s * 1e6) },
  ];
  return section(
    "Certificates",
    "A certificate gives a program its tenant and its role: observe reads, use also sends messages, operate does all.",
    el("h3", null, "This console's"),
    ownCertificate(certificate),
    may("operate") && [
      el("h3", null, "Issue"),
      el("p", { class: "about" }, "The key goes to ", el("code", null, files), ", and never reaches the browser."),
    ],
    form("Issue certificate", "certificate", [
      el("label", null, "Role", el("select", { name: "role" }, roles)),
      field("Tenant", "tenant", { value: "default", required: true }),
      field("Name", "name", { placeholder: "dashboard" }),
    ]),
    records && issuedTable(records, revoked),
    el("h3", null, "Revoked"),
    table(columns, revoked, { caption: "Revoked certificates", key: (row) => row.serial, empty: "None is revoked." }),
    form("Revoke certificate", "revoke", [field("Serial number", "serial", { required: true, size: 34 })]),
  );
}
