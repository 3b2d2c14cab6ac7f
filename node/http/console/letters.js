// Dead letters: messages that no actor has handled, to be looked at, retried or dropped.

import { get } from "./api.js";
import { confirmAction } from "./dialog.js";
import { el, fill, prose, section, table } from "./dom.js";
import { count, inline, plural, time } from "./format.js";
import { actorLink } from "./keys.js";
import { lacking, live, place } from "./live.js";
import { may } from "./main.js";

/**
 * @typedef {object} Letter
 * @property {number} node
 * @property {number} number
 * @property {number} at_us
 * @property {string} reason
 * @property {string | null} exception The class of a Python exception.
 * @property {string} explanation
 * @property {string} type
 * @property {string} key
 * @property {import("./keys.js").ActorId | null} from Null for a client.
 * @property {unknown} message Null if it cannot be decoded.
 * @property {string} device
 * @property {boolean} can_retry
 */
/**
 * The answer of `/console/letters`. `matching` counts from this page on, and `older` is the cursor of the next page.
 * @typedef {{
 *   matching: number, letters: Letter[], older: string | null, reasons: string[], silent: import("./live.js").Silent,
 * }} Page
 */
/** @typedef {import("./dom.js").Column<Letter>} Column */
/** @typedef {(action: string, selection: Record<string, unknown>) => void} Act */

const PAGE_LETTERS = 25;

/** @type {Column[]} */
const COLUMNS = [
  { title: "To", cell: (letter) => [actorLink(letter), el("small", null, time(letter.at_us))] },
  {
    title: "Reason",
    cell: (letter) => [letter.exception ?? letter.reason, el("small", { class: "wide" }, prose(letter.explanation))],
  },
  { title: "Message", cell: (letter) => el("div", { class: "wide" }, messageOf(letter)) },
];

/** @param {AbortSignal} signal */
export function deadLetters(signal) {
  const filter = filterForm(restart);
  const content = el("div", { class: "stack" });
  /** @type {Map<string, Letter>} The ticked letters of all pages. */
  const ticked = new Map();
  /** @type {string[]} The cursors that have led from the first page to this one. */
  let cursors = [];

  function restart() {
    ticked.clear();
    turnTo([]);
  }

  /** @param {string[]} path */
  function turnTo(path) {
    cursors = path;
    list.refresh();
  }

  /** @type {Act} */
  async function act(action, selection) {
    if (await confirmAction(action, selection)) ticked.clear();
    list.refresh();
  }

  /**
   * @param {Page} page
   * @param {string[]} path The page's cursors.
   */
  function draw(page, path) {
    const { letters, silent } = page;
    const columns = may("operate") ? [tickColumn(letters, ticked, () => draw(page, path)), ...COLUMNS] : [...COLUMNS];
    if (may("operate")) columns.push({ title: "Actions", cell: (letter) => rowActions(letter, act) });
    const isFiltered = Object.keys(filter.chosen()).length > 0;
    const empty = isFiltered ? "None match." : "None. A tell that makes its handler fault would be kept here.";
    fill(
      content,
      lacking(silent),
      letters.length > 0 && [pager(page, path, turnTo), bulkActions([...ticked.values()], filter.chosen, act)],
      table(columns, letters, { caption: "Dead letters", key: idOf, empty }),
    );
  }

  const list = live(signal, 5000, async (signal) => {
    let [page, types] = await Promise.all([readPage(filter.chosen(), cursors, signal), get("/actors", signal)]);
    // The letters of the last pages may have been retried or dropped.
    while (page.letters.length === 0 && cursors.length > 0) {
      cursors = cursors.slice(0, -1);
      page = await readPage(filter.chosen(), cursors, signal);
    }
    filter.offer(page, types);
    draw(page, cursors);
    return [content];
  });
  list.element.className = "letters";
  return section("Dead letters", "Messages that no actor has handled, and why.", filter.form, list.element);
}

/**
 * @param {Record<string, string>} chosen
 * @param {string[]} cursors
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
function readPage(chosen, cursors, signal) {
  const query = new URLSearchParams({ ...chosen, limit: String(PAGE_LETTERS) });
  if (cursors.length > 0) query.set("before", cursors[cursors.length - 1]);
  return get(`/console/letters?${query}`, signal);
}

/**
 * Makes the controls of the filter. The class of an exception begins its cause, so choosing one fills in that field.
 * @param {() => void} changed
 */
function filterForm(changed) {
  const all = () => el("option", { value: "" }, "All");
  const exceptions = el("optgroup", { label: "Python exceptions", hidden: true });
  const reasons = el("optgroup", { label: "Reasons" });
  const type = el("select", { "aria-label": "Type", onchange: changed }, all());
  const reason = el("select", { "aria-label": "Reason" }, all(), exceptions, reasons);
  const cause = el("input", { type: "search", placeholder: "ValueError: no stock", autocomplete: "off" });
  let exception = "";

  reason.onchange = () => {
    const before = exception;
    exception = reason.selectedOptions[0].parentElement === exceptions ? reason.value : "";
    if (exception || before) cause.value = exception;
    changed();
  };
  cause.oninput = () => {
    if (exception && cause.value.split(":")[0].trim() !== exception) reason.value = exception = "";
    // The server compares whole words, so nothing would match while one is being typed.
    if (cause.value === "") changed();
  };
  cause.onchange = changed;

  /** Returns the parameters that select the matching letters. */
  function chosen() {
    const values = { type: type.value, reason: exception ? "" : reason.value, cause: cause.value.trim() };
    return Object.fromEntries(Object.entries(values).filter(([, value]) => value));
  }

  /** @type {(page: Page, types: {name: string}[]) => void} */
  function offer(page, types) {
    for (const { name } of types) addOption(type, name);
    for (const word of page.reasons) addOption(reasons, word);
    for (const letter of page.letters) if (letter.exception) addOption(exceptions, letter.exception);
    exceptions.hidden = exceptions.childElementCount === 0;
  }

  const labels = Object.entries({ Type: type, Reason: reason, "Cause begins with": cause });
  const form = el(
    "div",
    { class: "row" },
    labels.map(([title, control]) => el("label", null, title, control)),
  );
  return { form, chosen, offer };
}

/**
 * @param {HTMLElement} parent
 * @param {string} value
 */
function addOption(parent, value) {
  const isOffered = [...parent.querySelectorAll("option")].some((option) => option.value === value);
  if (!isOffered) parent.append(el("option", { value }, value));
}

/**
 * @param {Page} page
 * @param {string[]} cursors
 * @param {(cursors: string[]) => void} turnTo
 */
function pager({ matching, letters, older }, cursors, turnTo) {
  const skipped = cursors.length * PAGE_LETTERS;
  const total = plural(skipped + matching, "letter");
  if (!older && skipped === 0) return el("div", { class: "row" }, el("p", { class: "about" }, `${total}.`));
  return el(
    "div",
    { class: "row" },
    el("p", { class: "about" }, `${count(skipped + 1)} to ${count(skipped + letters.length)} of ${total}.`),
    el("button", { disabled: skipped === 0, onclick: () => turnTo(cursors.slice(0, -1)) }, "Newer"),
    el("button", { disabled: !older, onclick: () => older && turnTo([...cursors, older]) }, "Older"),
  );
}

/**
 * @param {Letter[]} letters The letters of this page.
 * @param {Map<string, Letter>} ticked
 * @param {() => void} changed
 * @returns {Column}
 */
function tickColumn(letters, ticked, changed) {
  /** @type {(name: string, covered: Letter[]) => HTMLElement} */
  const box = (name, covered) => {
    const checked = covered.every((letter) => ticked.has(idOf(letter)));
    const onchange = () => {
      for (const letter of covered) {
        if (checked) ticked.delete(idOf(letter));
        else ticked.set(idOf(letter), letter);
      }
      changed();
    };
    const input = el("input", { type: "checkbox", checked, onchange });
    return el("label", null, input, el("span", { class: "unseen" }, name));
  };
  return {
    title: box("Select this page", letters),
    cell: (letter) => box(`Select letter ${letter.number} of node ${letter.node}`, [letter]),
  };
}

/**
 * @param {Letter[]} ticked
 * @param {() => Record<string, string>} chosen Called at the click, so that a cause that was just typed counts.
 * @param {Act} act
 */
function bulkActions(ticked, chosen, act) {
  if (!may("operate")) return el("p", { class: "about" }, prose("Retrying and dropping need the role `operate`."));
  const disabled = ticked.length === 0;
  const selected = disabled ? "selected" : `${count(ticked.length)} selected`;
  return el(
    "div",
    { class: "row" },
    el("button", { disabled, onclick: () => act("retry-letters", selectionOf(ticked)) }, `Retry ${selected}`),
    el("button", { disabled, onclick: () => act("drop-letters", selectionOf(ticked)) }, `Drop ${selected}`),
    el("button", { onclick: () => act("retry-letters", chosen()) }, "Retry all that match"),
    el("button", { onclick: () => act("drop-letters", chosen()) }, "Drop all that match"),
  );
}

/**
 * @param {Letter} letter
 * @param {Act} act
 */
function rowActions(letter, act) {
  /** @type {(text: string, action: string) => HTMLElement} */
  const button = (text, action) => el("button", { onclick: () => act(action, selectionOf([letter])) }, text);
  const retry = letter.can_retry && button("Retry", "retry-letters");
  return el("div", { class: "row" }, retry, button("Drop", "drop-letters"));
}

/** @param {Letter} letter */
function messageOf(letter) {
  const from = letter.from ? actorLink(letter.from) : "a client";
  const sender = el("small", null, "From ", from, `; became a dead letter on ${place(letter)}`);
  if (letter.message === null) return ["It cannot be decoded.", sender];
  return [el("bdi", { class: "value" }, inline(letter.message)), sender];
}

/** @param {Letter} letter */
function idOf({ node, number }) {
  return `${node} ${number}`;
}

/** @param {Letter[]} letters */
function selectionOf(letters) {
  return { letters: letters.map(({ node, number }) => [node, number]) };
}
