// Dead letters: messages that no actor has handled, to be looked at, sent again or dropped.

import { get } from "./api.js";
import { confirmAction, el, prose, section, table } from "./dom.js";
import { inline, plural, time } from "./format.js";
import { actorLink } from "./keys.js";
import { lacking, live, place } from "./live.js";
import { may } from "./main.js";

/**
 * @typedef {object} Letter
 * @property {number} node
 * @property {number} number
 * @property {number} at_us
 * @property {string} reason
 * @property {string} explanation
 * @property {string} type
 * @property {string} key
 * @property {string | null} from
 * @property {unknown} message Null if it cannot be decoded.
 * @property {string} device
 * @property {boolean} can_retry
 */

const LETTERS_MAX = 25;

/** @param {Letter} letter */
function messageOf(letter) {
  const sender = el("small", null, `From ${letter.from ?? "a client"}; became a dead letter on ${place(letter)}`);
  if (letter.message === null) return ["It cannot be decoded.", sender];
  return [el("bdi", { class: "value" }, inline(letter.message)), sender];
}

/**
 * Makes a choice among the values that letters have had, which the nodes then filter by.
 * @param {string} title
 * @param {() => void} onchange
 */
function filter(title, onchange) {
  const select = el("select", { "aria-label": title, onchange }, el("option", { value: "" }, "All"));
  /** @param {string} value */
  function offer(value) {
    if (![...select.options].some((option) => option.value === value)) select.append(el("option", { value }, value));
  }
  return { label: el("label", null, title, select), select, offer };
}

/** @param {AbortSignal} signal */
export function deadLetters(signal) {
  const filters = { type: filter("Type", () => list.refresh()), reason: filter("Reason", () => list.refresh()) };
  const controls = el("div", { class: "row", hidden: true }, filters.type.label, filters.reason.label);

  /**
   * @param {string} text
   * @param {string} action
   * @param {Letter} letter
   */
  function button(text, action, { node, number }) {
    return el("button", { onclick: () => confirmAction(action, { node, number }).then(list.refresh) }, text);
  }

  /** @type {import("./dom.js").Column<Letter>[]} */
  const columns = [
    { title: "To", cell: (letter) => [actorLink(letter), el("small", null, time(letter.at_us))] },
    { title: "Reason", cell: (letter) => [letter.reason, el("small", { class: "wide" }, prose(letter.explanation))] },
    { title: "Message", cell: (letter) => el("div", { class: "wide" }, messageOf(letter)) },
  ];
  /** @param {Letter} letter */
  const actions = (letter) => {
    const retry = letter.can_retry && button("Send again", "retry-letter", letter);
    return el("div", { class: "row" }, retry, button("Drop", "drop-letter", letter));
  };
  if (may("operate")) columns.push({ title: "Actions", cell: actions });

  const list = live(signal, 5000, async (signal) => {
    const chosen = Object.entries(filters)
      .map(([name, { select }]) => [name, select.value])
      .filter(([, text]) => text);
    const query = new URLSearchParams([...chosen, ["limit", String(LETTERS_MAX)]]);
    /** @type {{matching: number, letters: Letter[], silent: import("./live.js").Silent}} */
    const { matching, letters, silent } = await get(`/console/letters?${query}`, signal);
    for (const { type, reason } of letters) {
      filters.type.offer(type);
      filters.reason.offer(reason);
      controls.hidden = false;
    }
    const shown = matching > letters.length ? `The newest ${letters.length} of ` : "";
    const role = !may("operate") && prose(" Sending again and dropping need the role `operate`.");
    const empty = chosen.length ? "None match." : "None. A tell that makes its handler fault would be kept here.";
    return [
      lacking(silent),
      matching > 0 && el("p", { class: "about" }, `${shown}${plural(matching, "letter")}.`, role),
      table(columns, letters, { caption: "Dead letters", key: ({ node, number }) => `${node} ${number}`, empty }),
    ];
  });
  list.element.className = "letters";
  return section("Dead letters", "Messages that no actor has handled, and why.", controls, list.element);
}
