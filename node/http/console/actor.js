// One actor: its state, its changes since the page was opened, and a form to send it messages.

import { ApiError, get, lines, remove } from "./api.js";
import { confirmation } from "./dialog.js";
import { el, fill, prose, section, table } from "./dom.js";
import { messageForm } from "./form.js";
import { count, json, plural, time } from "./format.js";
import { address, locate, remember } from "./keys.js";
import { live, tablePauseMs } from "./live.js";
import { may, ofTenant, session } from "./main.js";
import { followType } from "./schemas.js";
import { partOf } from "./types.js";
import { shortValue, wholeValue } from "./values.js";

/** @typedef {import("./schemas.js").Schema} Schema */
/** @typedef {import("./types.js").Type} Type */
/**
 * @typedef {object} Actor A table gives neither `device` nor `version`.
 * @property {string | number | bigint} key
 * @property {string} [device]
 * @property {number} [version] The version of its type.
 * @property {number} handled
 * @property {number} faults
 * @property {any} state
 */
/** @typedef {{path: string, type: Type | undefined, from: unknown, to: unknown}} Change */
/** @typedef {{atUs: number, what: string, changes: Change[]}} Entry */

const ENTRIES_MAX = 100;
const CHANGES_MAX = 12;

/**
 * Reads an actor's state, or null if it does not exist. Its device gives the state in small pieces, and begins again
 * after each message. That may never end for a busy actor, which is therefore read from its type's table.
 * @param {string} type
 * @param {() => ReturnType<typeof locate>} find
 */
function readerOf(type, find) {
  let isBusy = false;
  let busyUntilMs = 0;
  let length = 0;

  /** @type {(signal: AbortSignal) => Promise<Actor | null>} */
  async function read(signal) {
    const { path, parameters, where } = find();
    if (!isBusy || performance.now() > busyUntilMs) {
      isBusy = false;
      try {
        const actor = await get(`${path}?${ofTenant({ ...parameters, timeout: "1s" })}`, signal);
        length = json(actor.state).length;
        return actor;
      } catch (error) {
        if (error instanceof ApiError && error.details.kind === "no_actor") return null;
        if (!(error instanceof ApiError) || ![409, 422, 504].includes(error.status)) throw error;
        busyUntilMs = performance.now() + 30000;
      }
    }
    // If there is no table either, the next reading asks the device again.
    isBusy = false;
    const { rows } = await lines(`/tables/${encodeURIComponent(type)}?${ofTenant({ where })}`, signal);
    isBusy = true;
    if (rows.length === 0) return null;
    const { _key, _name, _handled, _faults, ...state } = rows[0];
    return { key: _name ?? _key, handled: _handled, faults: _faults, state };
  }

  // The larger the state, the more pieces: a millisecond more for each character.
  return { read, pauseMs: () => (isBusy ? tablePauseMs() : 1000 + length) };
}

/**
 * Yields the innermost values that differ between two states.
 * @param {any} from
 * @param {any} to
 * @param {string} path
 * @param {Type | undefined} type
 * @returns {Generator<Change>}
 */
function* differences(from, to, path, type) {
  if (from === to) return;
  if (type === "ActorId" || !(from instanceof Object && to instanceof Object) || isReordered(from, to)) {
    if (json(from) !== json(to)) yield { path: path || "state", type, from, to };
    return;
  }
  for (const name of new Set([...Object.keys(from), ...Object.keys(to)])) {
    const [before, after] = [from, to].map((value) => (Object.hasOwn(value, name) ? value[name] : undefined));
    const inner = Array.isArray(to) ? `${path}[${name}]` : path ? `${path}.${name}` : name;
    yield* differences(before, after, inner, partOf(type, name));
  }
}

/**
 * Returns whether two maps have the same keys in another order.
 * @param {object} from
 * @param {object} to
 */
function isReordered(from, to) {
  const [before, after] = [Object.keys(from), Object.keys(to)];
  return json(before) !== json(after) && json(before.toSorted()) === json(after.toSorted());
}

/**
 * Describes the change between two readings. Returns null if the state is the same.
 * @param {Actor | null} before Null if the actor did not exist.
 * @param {Actor | null} after
 * @param {Type} type
 * @returns {Entry | null}
 */
function entryOf(before, after, type) {
  const atUs = Date.now() * 1000;
  if (!before || !after) {
    return before === after ? null : { atUs, what: after ? "Created" : "Stopped or deleted", changes: [] };
  }
  const changes = [...differences(before.state, after.state, "", type)];
  if (changes.length === 0) return null;
  const cause = causeOf(before, after);
  const what = changes.length > CHANGES_MAX ? `${cause}, ${CHANGES_MAX} of ${changes.length} values` : cause;
  return { atUs, what, changes: changes.slice(0, CHANGES_MAX) };
}

/**
 * @param {Actor} before
 * @param {Actor} after
 */
function causeOf(before, after) {
  if (after.handled > before.handled) return plural(after.handled - before.handled, "message");
  return before.version && after.version && before.version !== after.version ? "Converted by a deploy" : "Restored";
}

/** @param {Entry[]} entries */
function historyTable(entries) {
  /** @param {Change} change */
  const line = ({ path, type, from, to }) =>
    el("div", null, `${path}: `, shortValue(from, type, 80), " → ", shortValue(to, type, 80));
  return table(
    [
      { title: "Seen at", cell: (entry) => [time(entry.atUs), el("small", null, entry.what)] },
      { title: "Changes", cell: (entry) => entry.changes.map(line) },
    ],
    entries,
    { caption: "Changes", key: (entry) => entry.atUs, empty: "No change yet. Send it a message to see one." },
  );
}

/**
 * @param {Actor | null} actor
 * @param {string} typed The key in the page's address.
 * @param {Type} type
 */
function stateOf(actor, typed, type) {
  if (!actor) return [el("p", { class: "empty" }, "This actor does not exist. Its first message creates it.")];
  const facts = { Messages: count(actor.handled), Faults: count(actor.faults), "Read from": actor.device ?? "tables" };
  const alias = String(actor.key) === typed ? [] : [["Same key as", String(actor.key)]];
  const terms = [...Object.entries(facts), ...alias];
  const fields =
    actor.state instanceof Object
      ? Object.entries(actor.state).map(([name, value]) => ({ name, value, type: partOf(type, name) }))
      : [{ name: "state", value: actor.state, type }];
  const list = terms.map(([name, text]) => el("div", null, el("dt", null, name), el("dd", null, text)));
  return [
    el("dl", { class: "facts" }, list),
    table(
      [
        { title: "Field", cell: ({ name }) => name },
        { title: "Value", cell: ({ value, type }) => wholeValue(value, type) },
      ],
      fields,
      { caption: "Fields", key: ({ name }) => name, empty: "Its state has no fields." },
    ),
  ];
}

/**
 * Makes the button that deletes an actor after a confirmation.
 * @param {string} name
 * @param {() => import("./keys.js").Location} find
 * @param {() => void} done
 */
function deleteButton(name, find, done) {
  const effects = [
    `Its state in the tenant \`${session.tenant || session.you.tenant}\` is deleted. This cannot be undone.`,
    "Its timers become dead letters. A later message creates the actor again.",
  ];
  const run = async () => {
    const { path, parameters } = find();
    await remove(`${path}?${ofTenant(parameters)}`);
    return ["The actor was deleted."];
  };
  const onclick = () => confirmation(() => ({ title: `Delete ${name}`, effects }), run).then(done);
  return el("button", { onclick }, "Delete actor");
}

/**
 * Makes a double click press one button once. Its second click may come after the answer to the first, or land on a
 * button of the dialog that the first has opened.
 * @param {MouseEvent} event
 */
function ignoreSecondClick(event) {
  if (event.detail < 2 || !(event.target instanceof Element && event.target.closest("button"))) return;
  event.preventDefault();
  event.stopPropagation();
}

/**
 * @param {HTMLElement} root
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export function show(root, [type, ...segments], signal) {
  const key = segments.join("/");
  const trail = [el("a", { href: "#/actors" }, "Actors"), " / ", el("a", { href: address(type) }, type)];
  const title = el("h1", null, `${type} `, el("bdi", { class: "key" }, key));
  const page = followType(signal, type, (schema) => actorPage(schema, key, signal));
  document.addEventListener("click", ignoreSecondClick, { capture: true, signal });
  root.append(el("nav", { "aria-label": "Breadcrumb" }, trail), title, page);
}

/**
 * @param {Schema} schema
 * @param {string} key The key in the page's address.
 * @param {AbortSignal} signal
 */
function actorPage(schema, key, signal) {
  const type = schema.name;
  const find = () => locate(schema, key);
  const history = el("div", { class: "history", tabindex: 0 }, historyTable([]));
  const reader = readerOf(type, find);
  /** @type {Entry[]} */
  let entries = [];
  /** @type {Actor | null | undefined} Undefined before the first reading. */
  let last;

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const actor = await reader.read(signal);
    const entry = last === undefined ? null : entryOf(last, actor, schema.state);
    last = actor;
    if (actor) remember({ type, key: actor.key }, key);
    if (entry) {
      entries = [entry, ...entries].slice(0, ENTRIES_MAX);
      fill(history, historyTable(entries));
    }
    return stateOf(actor, key, schema.state);
  }

  /** @param {Schema} next */
  function adopt(next) {
    schema = next;
    form?.adopt(next);
    state.refresh();
  }

  const state = live(signal, reader.pauseMs, load);
  const about = `The last ${ENTRIES_MAX} changes since this page was opened. One may cover several messages.`;
  const needs = session.tenant ? `of the tenant \`${session.tenant}\`` : "with the role `use`";
  const maySend = may("use") && !session.tenant;
  const form = maySend ? messageForm(schema, () => locate(schema, key, Boolean(last)), state.refresh) : null;
  const denied = el("p", { class: "empty" }, prose(`Sending messages needs a token or a certificate ${needs}.`));
  const deletion = may("use") && el("div", { class: "row end" }, deleteButton(`${type} ${key}`, find, state.refresh));
  const send = section("Ask or tell", "An ask waits for the actor's reply. A tell does not.", form?.element ?? denied);
  const side = el("div", { class: "stack" }, send, section("History", about, history));
  const columns = el("div", { class: "columns top" }, section("State", null, state.element, deletion), side);
  return { children: [columns], adopt };
}
