// One actor: its state, its changes since the page was opened, and a form to send it messages.

import { ApiError, get, lines, remove } from "./api.js";
import { confirmation, el, fill, prose, section, table } from "./dom.js";
import { messageForm } from "./form.js";
import { count, inline, json, plural, time } from "./format.js";
import { actorLink, address, learnKeyTypes, locate, remember } from "./keys.js";
import { live, once, tablePauseMs } from "./live.js";
import { may, ofTenant, session } from "./main.js";

/** @typedef {{key: string | number | bigint, device?: string, handled: number, faults: number, state: any}} Actor */
/** @typedef {{path: string, from: unknown, to: unknown}} Change */
/** @typedef {{atUs: number, what: string, changes: Change[]}} Entry */

const ENTRIES_MAX = 100;
const CHANGES_MAX = 12;

/**
 * Shows a value of a state: text as it is, an actor id as a link, and all else as JSON.
 * @param {any} value
 * @param {number} lengthMax Longer text is cut.
 */
export function valueOf(value, lengthMax) {
  if (typeof value?.type === "string" && Object.keys(value).join() === "type,key") return actorLink(value);
  const text = typeof value === "string" && value !== "" ? value : (inline(value) ?? "nothing");
  return el("bdi", { class: "value" }, text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text);
}

/**
 * Reads an actor's state, or null if it does not exist. Its device gives the state in small pieces, and begins again
 * after each message. That may never end for a busy actor, which is therefore read from its type's table.
 * @param {string} type
 * @param {string} key
 */
function readerOf(type, key) {
  let isBusy = false;
  let busyUntilMs = 0;
  let length = 0;

  /** @type {(signal: AbortSignal) => Promise<Actor | null>} */
  async function read(signal) {
    await learnKeyTypes(type, signal);
    const { path, parameters, where } = locate(type, key);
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
 * @returns {Generator<Change>}
 */
function* differences(from, to, path) {
  if (from === to) return;
  if (!(from instanceof Object && to instanceof Object)) {
    yield { path: path || "state", from, to };
    return;
  }
  for (const name of new Set([...Object.keys(from), ...Object.keys(to)])) {
    const [before, after] = [from, to].map((value) => (Object.hasOwn(value, name) ? value[name] : undefined));
    yield* differences(before, after, Array.isArray(to) ? `${path}[${name}]` : path ? `${path}.${name}` : name);
  }
}

/**
 * Describes the change between two readings. Returns null if the state is the same.
 * @param {Actor | null} before Null if the actor did not exist.
 * @param {Actor | null} after
 * @returns {Entry | null}
 */
function entryOf(before, after) {
  const atUs = Date.now() * 1000;
  if (!before || !after) {
    return before === after ? null : { atUs, what: after ? "Created" : "Stopped or deleted", changes: [] };
  }
  const changes = [...differences(before.state, after.state, "")];
  if (changes.length === 0) return null;
  const messages = after.handled > before.handled ? plural(after.handled - before.handled, "message") : "Restored";
  const what = changes.length > CHANGES_MAX ? `${messages}, ${CHANGES_MAX} of ${changes.length} values` : messages;
  return { atUs, what, changes: changes.slice(0, CHANGES_MAX) };
}

/** @param {Entry[]} entries */
function historyTable(entries) {
  /** @param {Change} change */
  const line = ({ path, from, to }) => el("div", null, `${path}: `, valueOf(from, 80), " → ", valueOf(to, 80));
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
 */
function stateOf(actor, typed) {
  if (!actor) return [el("p", { class: "empty" }, "This actor does not exist. Its first message creates it.")];
  const facts = { Messages: count(actor.handled), Faults: count(actor.faults), "Read from": actor.device ?? "tables" };
  const alias = String(actor.key) === typed ? [] : [["Same key as", String(actor.key)]];
  const terms = [...Object.entries(facts), ...alias];
  const fields = Object.entries(actor.state instanceof Object ? actor.state : { state: actor.state });
  const list = terms.map(([name, text]) => el("div", null, el("dt", null, name), el("dd", null, text)));
  return [
    el("dl", { class: "facts" }, list),
    table(
      [
        { title: "Field", cell: ([name]) => name },
        { title: "Value", cell: ([, value]) => valueOf(value, 2000) },
      ],
      fields,
      { caption: "Fields", empty: "Its state has no fields." },
    ),
  ];
}

/**
 * Makes the button that deletes an actor after a confirmation.
 * @param {string} name
 * @param {() => Promise<import("./keys.js").Location>} find
 * @param {() => void} done
 */
function deleteButton(name, find, done) {
  const effects = [
    `Its state in the tenant \`${session.tenant || session.you.tenant}\` is deleted. This cannot be undone.`,
    "Its timers become dead letters. A later message creates the actor again.",
  ];
  const run = async () => {
    const { path, parameters } = await find();
    await remove(`${path}?${ofTenant(parameters)}`);
    return ["The actor was deleted."];
  };
  const onclick = () => confirmation(() => ({ title: `Delete ${name}`, effects }), run).then(done);
  return el("button", { onclick }, "Delete actor");
}

/**
 * @param {HTMLElement} root
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export function show(root, [type, ...segments], signal) {
  const key = segments.join("/");
  const typePath = `/actors/${encodeURIComponent(type)}`;
  const find = () => learnKeyTypes(type, signal).then(() => locate(type, key));
  const trail = [el("a", { href: "#/actors" }, "Actors"), " / ", el("a", { href: address(type) }, type)];
  const title = el("h1", null, `${type} `, el("bdi", { class: "key" }, key));
  const history = el("div", { class: "history", tabindex: 0 }, historyTable([]));
  const reader = readerOf(type, key);
  /** @type {Entry[]} */
  let entries = [];
  /** @type {Actor | null | undefined} Undefined before the first reading. */
  let last;

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const actor = await reader.read(signal);
    const entry = last === undefined ? null : entryOf(last, actor);
    last = actor;
    if (actor) remember({ type, key: actor.key }, key);
    if (entry) {
      entries = [entry, ...entries].slice(0, ENTRIES_MAX);
      fill(history, historyTable(entries));
    }
    return stateOf(actor, key);
  }

  const state = live(signal, reader.pauseMs, load);
  const about = `The last ${ENTRIES_MAX} changes since this page was opened. One may cover several messages.`;
  const needs = session.tenant ? `of the tenant \`${session.tenant}\`` : "with the role `use`";
  const form =
    may("use") && !session.tenant
      ? once(signal, typePath, (of) => [
          messageForm(of.message, () => locate(type, key, of.key, Boolean(last)), state.refresh),
        ])
      : el("p", { class: "empty" }, prose(`Sending messages needs a token or a certificate ${needs}.`));
  const deletion = may("use") && el("div", { class: "row end" }, deleteButton(`${type} ${key}`, find, state.refresh));
  const send = section("Ask or tell", "An ask waits for the actor's reply. A tell does not.", form);
  const side = el("div", { class: "stack" }, send, section("History", about, history));
  const columns = el("div", { class: "columns top" }, section("State", null, state.element, deletion), side);
  root.append(el("nav", { "aria-label": "Breadcrumb" }, trail), title, columns);
}
