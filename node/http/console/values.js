// Shows the values in an actor's state.

import { el } from "./dom.js";
import { inline, json, plural } from "./format.js";
import { actorLink, withKeyKind } from "./keys.js";

/** @typedef {import("./types.js").Type} Type */

const LINE_LENGTH_MAX = 80;

/**
 * Shows a value in one line: text as it is, an actor id as a link, and all else as JSON.
 * @param {any} value
 * @param {Type | undefined} type
 * @param {number} lengthMax Longer text is cut.
 */
export function shortValue(value, type, lengthMax) {
  // A timer and a waiting client have the type `ActorId` too, but name no actor.
  if (type === "ActorId" && typeof value?.type === "string") return actorLink(withKeyKind(value));
  const text = textOf(value);
  return el("bdi", { class: "value" }, text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text);
}

/**
 * Shows all of a value. A long one takes several lines, in a box that scrolls.
 * @param {any} value
 * @param {Type | undefined} type
 */
export function wholeValue(value, type) {
  if (type === "ActorId" || textOf(value).length <= LINE_LENGTH_MAX) return shortValue(value, type, Infinity);
  const text = typeof value === "string" ? value : outline(value, "");
  const box = el("div", { class: "value long", tabindex: 0, dir: "auto" }, text);
  return [box, Array.isArray(value) && el("small", null, plural(value.length, "item"))];
}

/** @param {unknown} value */
function textOf(value) {
  return typeof value === "string" && value !== "" ? value : (inline(value) ?? "nothing");
}

/**
 * Writes JSON with a line for each item. Short values and arrays of numbers stay in one line, which wraps.
 * @param {any} value
 * @param {string} indent
 * @returns {string}
 */
function outline(value, indent) {
  const line = String(inline(value));
  if (!(value instanceof Object) || line.length <= LINE_LENGTH_MAX) return line;
  const isArray = Array.isArray(value);
  if (isArray && value.every((item) => ["number", "bigint", "boolean"].includes(typeof item))) return line;
  const inner = `${indent}  `;
  const items = Object.entries(value).map(
    ([name, item]) => inner + (isArray ? "" : `${json(name)}: `) + outline(item, inner),
  );
  const [open, close] = isArray ? "[]" : "{}";
  return `${open}\n${items.join(",\n")}\n${indent}${close}`;
}
