// The actor types, and the table of one type's actors.

import { ApiError, downloadCsv, get, lines } from "./api.js";
import { el, fill, prose, section, table } from "./dom.js";
import { bytes, count, plural, time } from "./format.js";
import { actorLink, address, keyHint, withKeyKind } from "./keys.js";
import { live, refusal, tablePauseMs } from "./live.js";
import { ofTenant, session } from "./main.js";
import { followType, followTypes } from "./schemas.js";
import { hasGrowingCollection, partOf } from "./types.js";
import { shortValue } from "./values.js";

/** @typedef {import("./schemas.js").Schema} Schema */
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
      followType(signal, type, (schema, check) => typePage(schema, check, signal)),
    );
    return;
  }
  const types = live(signal, 2000, async (signal) => [typeTable(await get("/console/types", signal))]);
  const about = "An actor has a type, a key and a private state. It handles one message at a time.";
  const totals = session.cluster?.other_tenants.length ? " These figures include all tenants." : "";
  const open = followTypes(signal, opener);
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

/** @param {import("./dom.js").Child} form */
function openSection(form) {
  return section("Open an actor", "It need not exist yet.", form);
}

/**
 * Makes the form that goes to an actor's page.
 * @param {Schema[]} types
 */
function opener(types) {
  const explain = () => fill(hint, types.length > 0 && prose(keyHint(types[type.selectedIndex])));
  const type = el("select", { "aria-label": "Type", onchange: explain });
  const choice = el("label", null, "Type", type);
  const hint = el("p", { class: "muted" });
  const key = el("input", { ...TEXT, required: true });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = address(type.value, key.value);
  };

  /** @param {Schema[]} next */
  function adopt(next) {
    types = next;
    const chosen = type.value;
    type.replaceChildren(...types.map(({ name }) => el("option", { selected: name === chosen }, name)));
    choice.hidden = types.length < 2;
    explain();
  }

  adopt(types);
  const form = el(
    "form",
    { class: "row", onsubmit },
    choice,
    el("label", null, "Key", key),
    el("button", null, "Open"),
  );
  return { children: [el("div", { class: "stack" }, form, hint)], adopt };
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
  const { size = 0, fields = [] } = typeof state !== "string" && "Struct" in state ? state.Struct : {};
  const isLarge = fields.map(
    ({ offset, ty }, i) => (fields[i + 1]?.offset ?? size) - offset > FIELD_BYTES_MAX || hasGrowingCollection(ty),
  );
  return { small: fields.filter((_, i) => !isLarge[i]), large: fields.filter((_, i) => isLarge[i]) };
}

/**
 * Makes the page of a type.
 * @param {Schema} schema
 * @param {() => Promise<void>} check Looks for a later schema.
 * @param {AbortSignal} signal
 */
function typePage(schema, check, signal) {
  const about = el("p", { class: "about" }, prose(schema.about));
  const open = opener([schema]);
  const actors = tableSection(schema, check, signal);
  /** @param {Schema} next */
  function adopt(next) {
    fill(about, prose(next.about));
    open.adopt([next]);
    actors.adopt(next);
  }
  return { children: [about, openSection(open.children), actors.element], adopt };
}

/** Reads the filter, the order and the index of the table's page from the address. */
function viewInAddress() {
  const query = new URLSearchParams(location.hash.replace(/^[^?]*/, ""));
  const page = query.get("page") ?? "";
  return {
    query: queryOf(query.get("where") ?? "", query.get("sort") ?? ""),
    page: /^[1-9]\d{0,5}$/.test(page) ? Number(page) - 1 : 0,
  };
}

/**
 * Makes the parameters that select and order the actors.
 * @param {string} where
 * @param {string} sort
 * @returns {{where?: string, sort?: string}}
 */
function queryOf(where, sort) {
  return Object.fromEntries(Object.entries({ where, sort }).filter(([, text]) => text.trim()));
}

/**
 * Makes the table of a type. The address keeps its filter, order and page, so that Back returns to them.
 * @param {Schema} schema
 * @param {() => Promise<void>} check Looks for a later schema.
 * @param {AbortSignal} signal
 */
function tableSection(schema, check, signal) {
  const tablePath = `/tables/${encodeURIComponent(schema.name)}`;
  const saved = el("div", { class: "problem", role: "status" });
  let { query, page } = viewInAddress();
  const where = el("input", { ...TEXT, value: query.where });
  const sort = el("input", { ...TEXT, value: query.sort });

  function showExamples() {
    const numeric = fieldsOf(schema).small.find(({ ty }) => typeof ty === "string" && /^[UIF]\d/.test(ty));
    const example = pathOf(numeric?.name ?? "_handled");
    where.placeholder = `${example} > 0 and _faults = 0`;
    sort.placeholder = `${example} desc`;
  }

  /** @param {Schema} next */
  function adopt(next) {
    schema = next;
    showExamples();
    rows.refresh();
  }

  function hash() {
    const parameters = new URLSearchParams(query);
    if (page > 0) parameters.set("page", String(page + 1));
    return address(schema.name) + (parameters.size ? `?${parameters}` : "");
  }

  /** @param {Event} event */
  function apply(event) {
    event.preventDefault();
    page = 0;
    query = queryOf(where.value, sort.value);
    // Unlike a link, this keeps the page, and with it the focus.
    if (hash() !== location.hash) history.pushState(null, "", hash());
    fill(saved);
    rows.refresh();
  }

  /**
   * Makes a column's title, which sorts by it.
   * @param {string} title
   * @param {string} path
   */
  function sorter(title, path) {
    const arrow = { [path]: " ↑", [`${path} desc`]: " ↓" }[query.sort ?? ""];
    /** @param {Event} event */
    const onclick = (event) => {
      sort.value = arrow === " ↓" ? path : `${path} desc`;
      apply(event);
    };
    return el("button", { class: "sorter", "aria-label": `Sort by ${title}`, onclick }, title, arrow);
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
      history.replaceState(null, "", hash());
      rows.refresh();
    };
    return el("button", { disabled: to < 0 || to >= pages, onclick }, text);
  }

  async function download() {
    fill(saved, el("p", { class: "muted" }, "Reading the table…"));
    try {
      const request = ofTenant({ format: "csv", ...queryOf(where.value, sort.value) });
      if (schema.key === "untyped") request.set("columns", "_key,_name,_handled,_faults,*,_form");
      await downloadCsv(`${tablePath}?${request}`, `${schema.name}.csv`, signal);
      fill(saved);
    } catch (error) {
      fill(saved, refusal(error));
    }
  }

  /** @param {AbortSignal} signal */
  async function read(signal) {
    const { small, large } = fieldsOf(schema);
    // A table has no offset, so the rows of the earlier pages are read too.
    const request = ofTenant({ sort: "_key", limit: String((page + 1) * PAGE_ROWS), ...query });
    const names = small.map(({ name }) => `,\`${name}\``);
    if (large.length) request.set("columns", `_key,_name,_handled,_faults${names.join("")}`);
    try {
      return await lines(`${tablePath}?${request}`, signal);
    } catch (error) {
      // A deploy may have removed a column. Adopting its schema replaces this reading, so the error is not shown.
      if (error instanceof ApiError && error.status === 400) await check();
      throw error;
    }
  }

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const { rows: all, headers } = await read(signal);
    const { large } = fieldsOf(schema);
    const matching = Number(headers.get("ringhold-matching"));
    const pages = Math.ceil(matching / PAGE_ROWS);
    page = Math.max(0, Math.min(page, pages - 1));
    const rows = all.slice(page * PAGE_ROWS);
    const shown = pages > 1 ? `${count(page * PAGE_ROWS + 1)} to ${count(all.length)} of ` : "";
    const at = time(Number(headers.get("ringhold-at-us")));
    const without = large.length > 0 && ` Too large for a table: ${large.map(({ name }) => name).join(", ")}.`;
    const empty = query.where
      ? "No actor matches the filter."
      : "There are none yet. Open one above and send it a message.";
    const columns = rows.length ? columnsOf(schema, rows, sorter) : [];
    return [
      el("p", { class: "about" }, `${shown}${plural(matching, "actor")}, at ${at}.`, without),
      table(columns, rows, { caption: `Actors of ${schema.name}`, key: (row) => row._key, empty }),
      pages > 1 && el("div", { class: "row end" }, pager("Previous", page - 1, pages), pager("Next", page + 1, pages)),
    ];
  }

  showExamples();
  const rows = live(signal, tablePauseMs, load);
  const labels = [el("label", { class: "grow" }, "Filter", where), el("label", null, "Sort", sort)];
  const save = el("button", { type: "button", onclick: download }, "Download CSV");
  const form = el("form", { class: "row query", onsubmit: apply }, labels, el("button", null, "Apply"), save);
  const about = "Filter and sort as with `ringhold actor list`. The more actors, the less often it is refreshed.";
  return { element: section("Table", prose(about), form, saved, el("div", { class: "rows" }, rows.element)), adopt };
}

/**
 * @param {Schema} schema
 * @param {Record<string, any>[]} rows
 * @param {(title: string, path: string) => HTMLElement} sorter
 * @returns {import("./dom.js").Column<Record<string, any>>[]}
 */
function columnsOf({ name: type, state }, rows, sorter) {
  /** @param {Record<string, any>} row */
  const link = (row) => actorLink(withKeyKind({ type, key: row._name ?? row._key }), false);
  const fields = Object.keys(rows[0]).filter((name) => !["_key", "_name", "_handled", "_faults"].includes(name));
  const values = [...fields, "_handled", "_faults"].map((name) => ({
    title: rows.some((row) => row[name] instanceof Object) ? name : sorter(name, pathOf(name)),
    numeric: rows.some((row) => ["number", "bigint"].includes(typeof row[name])),
    cell: (/** @type {Record<string, any>} */ row) => shortValue(row[name], partOf(state, name), 40),
  }));
  return [{ title: sorter("Key", rows.some((row) => row._name) ? "_name" : "_key"), cell: link }, ...values];
}
