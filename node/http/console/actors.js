// The actor types, and the table of one type's actors.

import { valueOf } from "./actor.js";
import { downloadCsv, get, lines } from "./api.js";
import { el, failure, fill, prose, section, table } from "./dom.js";
import { bytes, count, plural, time } from "./format.js";
import { actorLink, address, hasUntypedKeys, keyHint, learnKeyTypes } from "./keys.js";
import { live, once, tablePauseMs } from "./live.js";
import { ofTenant, session } from "./main.js";

/** @typedef {import("./form.js").Field} Field */
/**
 * @typedef {object} Totals A type's figures, summed over the nodes.
 * @property {string} name
 * @property {string} about
 * @property {number} actors
 * @property {number} memory_bytes
 * @property {number} handled
 * @property {number | null} handled_per_s
 * @property {number} faults
 */
/** @typedef {{name: string, about: string, key: string, state: {Struct?: {size: number, fields: Field[]}}}} Schema */

const PAGE_ROWS = 50;
const FIELD_BYTES_MAX = 1024;
const TEXT = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

/**
 * @param {HTMLElement} root
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export function show(root, [type], signal) {
  if (type) {
    root.append(
      el("nav", { "aria-label": "Breadcrumb" }, el("a", { href: "#/actors" }, "Actors")),
      el("h1", null, type),
      once(signal, `/actors/${encodeURIComponent(type)}`, (schema) => typePage(schema, signal)),
    );
    return;
  }
  const types = live(signal, 2000, async (signal) => [typeTable(await get("/console/types", signal))]);
  const about = "An actor has a type, a key and a private state. It handles one message at a time.";
  const totals = session.cluster?.other_tenants.length ? " These figures include all tenants." : "";
  const open = once(signal, "/actors", (/** @type {Schema[]} */ all) => [opener(all)]);
  root.append(el("h1", null, "Actors"), section("Types", about + totals, types.element), openSection(open));
}

/** @param {Totals[]} types */
function typeTable(types) {
  /** @param {Totals} type */
  const name = ({ name, about }) => [
    el("a", { href: address(name) }, name),
    el("small", { class: "optional" }, prose(about.split("\n\n")[0])),
  ];
  return table(
    [
      { title: "Type", cell: name },
      { title: "Actors", numeric: true, cell: (type) => count(type.actors) },
      { title: "Messages/s", numeric: true, cell: (type) => count(type.handled_per_s) },
      { title: "Memory", numeric: true, cell: (type) => bytes(type.memory_bytes) },
      { title: "Handled", numeric: true, cell: (type) => count(type.handled) },
      { title: "Faults", numeric: true, cell: (type) => count(type.faults) },
    ],
    types,
    { caption: "Actor types", key: (type) => type.name, empty: "The nodes have no actor types." },
  );
}

/** @param {HTMLElement} form */
function openSection(form) {
  return section("Open an actor", "It need not exist yet.", form);
}

/**
 * Makes the form that goes to an actor's page.
 * @param {Schema[]} types
 */
function opener(types) {
  const type = el(
    "select",
    { "aria-label": "Type" },
    types.map(({ name }) => el("option", null, name)),
  );
  const hint = el("p", { class: "muted" });
  const explain = () => fill(hint, prose(keyHint(types[type.selectedIndex]?.key ?? "untyped")));
  type.addEventListener("change", explain);
  explain();
  const key = el("input", { ...TEXT, required: true });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = address(type.value, key.value);
  };
  const labels = [types.length > 1 && el("label", null, "Type", type), el("label", null, "Key", key)];
  const form = el("form", { class: "row", onsubmit }, labels, el("button", null, "Open"));
  return el("div", { class: "stack" }, form, hint);
}

/**
 * Returns a field's name as a path of a filter.
 * @param {string} name
 */
function pathOf(name) {
  return /^(not|and|or|is|in|between|null|true|false|inf|nan)$/i.test(name) ? `\`${name}\`` : name;
}

/**
 * Returns the fields of a state, and which of them are too large for a table.
 * @param {Schema} schema
 */
function fieldsOf({ state }) {
  const { size = 0, fields = [] } = state.Struct ?? {};
  const isLarge = fields.map(({ offset }, i) => (fields[i + 1]?.offset ?? size) - offset > FIELD_BYTES_MAX);
  return { small: fields.filter((_, i) => !isLarge[i]), large: fields.filter((_, i) => isLarge[i]) };
}

/**
 * Makes the table of a type, with the filter and the order that the page's address has.
 * @param {Schema} schema
 * @param {AbortSignal} signal
 */
function typePage(schema, signal) {
  const { small, large } = fieldsOf(schema);
  const numeric = small.find(({ ty }) => typeof ty === "string" && /^[UIF]\d/.test(ty));
  const example = pathOf(numeric?.name ?? "_handled");
  const tablePath = `/tables/${encodeURIComponent(schema.name)}`;
  const saved = el("div", { class: "problem", role: "status" });
  let page = 0;
  let query = new URLSearchParams(location.hash.replace(/^[^?]*/, ""));
  const where = el("input", { ...TEXT, value: query.get("where"), placeholder: `${example} > 0 and _faults = 0` });
  const sort = el("input", { ...TEXT, value: query.get("sort"), placeholder: `${example} desc` });

  /** @param {Event} event */
  function apply(event) {
    event.preventDefault();
    page = 0;
    query = new URLSearchParams(
      [
        ["where", where.value],
        ["sort", sort.value],
      ].filter(([, text]) => text.trim()),
    );
    const hash = address(schema.name) + (query.size ? `?${query}` : "");
    // Unlike a link, this keeps the page, and with it the focus.
    if (hash !== location.hash) history.pushState(null, "", hash);
    rows.refresh();
  }

  /**
   * Makes a column's title, which sorts by it.
   * @param {string} title
   * @param {string} path
   */
  function sorter(title, path) {
    const arrow = { [path]: " ↑", [`${path} desc`]: " ↓" }[query.get("sort") ?? ""];
    /** @param {Event} event */
    const onclick = (event) => {
      sort.value = arrow === " ↓" ? path : `${path} desc`;
      apply(event);
    };
    return el("button", { class: "sorter", "aria-label": `Sort by ${title}`, onclick }, title, arrow);
  }

  /**
   * Makes the parameters that select and order the actors.
   * @param {Record<string, string>} more
   */
  function selection(more) {
    const chosen = [...query].filter(([name, text]) => text && ["where", "sort"].includes(name));
    return ofTenant({ ...more, ...Object.fromEntries(chosen) });
  }

  /**
   * Makes a button that goes to another page of the table.
   * @param {string} text
   * @param {number} to
   * @param {number} pages
   */
  function pager(text, to, pages) {
    const onclick = () => {
      page = to;
      rows.refresh();
    };
    return el("button", { disabled: to < 0 || to >= pages, onclick }, text);
  }

  async function download() {
    fill(saved, el("p", { class: "muted" }, "Reading the table…"));
    try {
      await learnKeyTypes(schema.name, signal);
      const request = selection({ format: "csv" });
      if (hasUntypedKeys(schema.name)) request.set("columns", "_key,_name,_handled,_faults,*,_form");
      await downloadCsv(`${tablePath}?${request}`, `${schema.name}.csv`, signal);
      fill(saved);
    } catch (error) {
      fill(saved, failure(error));
    }
  }

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const filter = query.get("where");
    // A table has no offset, so the rows of the earlier pages are read too.
    const request = selection({ sort: "_key", limit: String((page + 1) * PAGE_ROWS) });
    const names = small.map(({ name }) => `,\`${name}\``);
    if (large.length) request.set("columns", `_key,_name,_handled,_faults${names.join("")}`);
    await learnKeyTypes(schema.name, signal);
    const { rows: all, headers } = await lines(`${tablePath}?${request}`, signal);
    const matching = Number(headers.get("ringhold-matching"));
    const pages = Math.ceil(matching / PAGE_ROWS);
    page = Math.max(0, Math.min(page, pages - 1));
    const rows = all.slice(page * PAGE_ROWS);
    const shown = pages > 1 ? `${count(page * PAGE_ROWS + 1)} to ${count(all.length)} of ` : "";
    const at = time(Number(headers.get("ringhold-at-us")));
    const without = large.length > 0 && ` Too large for a table: ${large.map(({ name }) => name).join(", ")}.`;
    const empty = filter ? "No actor matches the filter." : "There are none yet. Open one above and send it a message.";
    const columns = rows.length ? columnsOf(schema.name, rows, sorter) : [];
    return [
      el("p", { class: "about" }, `${shown}${plural(matching, "actor")}, at ${at}.`, without),
      table(columns, rows, { caption: `Actors of ${schema.name}`, key: (row) => row._key, empty }),
      pages > 1 && el("div", { class: "row end" }, pager("Previous", page - 1, pages), pager("Next", page + 1, pages)),
    ];
  }

  const rows = live(signal, tablePauseMs, load);
  const labels = [el("label", { class: "grow" }, "Filter", where), el("label", null, "Sort", sort)];
  const save = el("button", { type: "button", onclick: download }, "Download CSV");
  const form = el("form", { class: "row query", onsubmit: apply }, labels, el("button", null, "Apply"), save);
  const about = "Filter and sort as with `ringhold actor list`. The more actors, the less often it is refreshed.";
  return [
    el("p", { class: "about" }, prose(schema.about)),
    openSection(opener([schema])),
    section("Table", prose(about), form, saved, el("div", { class: "rows" }, rows.element)),
  ];
}

/**
 * @param {string} type
 * @param {Record<string, any>[]} rows
 * @param {(title: string, path: string) => HTMLElement} sorter
 * @returns {import("./dom.js").Column<Record<string, any>>[]}
 */
function columnsOf(type, rows, sorter) {
  /** @param {Record<string, any>} row */
  const link = (row) => actorLink({ type, key: row._name ?? row._key }, false);
  const fields = Object.keys(rows[0]).filter((name) => !["_key", "_name", "_handled", "_faults"].includes(name));
  const values = [...fields, "_handled", "_faults"].map((name) => ({
    title: rows.some((row) => row[name] instanceof Object) ? name : sorter(name, pathOf(name)),
    numeric: rows.some((row) => ["number", "bigint"].includes(typeof row[name])),
    cell: (/** @type {Record<string, any>} */ row) => valueOf(row[name], 40),
  }));
  return [{ title: sorter("Key", rows.some((row) => row._name) ? "_name" : "_key"), cell: link }, ...values];
}
