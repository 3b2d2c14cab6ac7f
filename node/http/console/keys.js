// Actors' keys: in requests, in the page's address, and as links.

import { el } from "./dom.js";
import { session } from "./main.js";

/** @typedef {{type: string, key: string | number | bigint, tenant?: string | null}} ActorId */

const NAME_BYTES_MAX = 8;

/** @type {Map<string, string>} Nodes give keys such as `%` or `hash:TEXT` as numbers. These were opened as text. */
const typedKeys = new Map();

/**
 * Makes links show an actor's key as it was typed, until the console is loaded again.
 * @param {ActorId} actor
 * @param {string} typed
 */
export function remember({ type, key }, typed) {
  if (typeof key !== "string" && !/^(number:)?\d+$/.test(typed)) typedKeys.set(`${type} ${key}`, typed);
}

/**
 * Adds a prefix that marks a key as a number or a name. Without one, nodes refuse `%` or `65` as ambiguous, and a
 * browser would remove `..` from a path. Any other text stays unchanged, for the node to parse or refuse.
 * @param {string} key
 */
export function explicit(key) {
  if (/^(0|[1-9]\d*)$/.test(key)) return `number:${key}`;
  const isName = !/^(\d*$|name:|number:|hash:)/.test(key) && new TextEncoder().encode(key).length <= NAME_BYTES_MAX;
  return isName ? `name:${key}` : key;
}

/**
 * Returns the address of a type's page, or of an actor's.
 * @param {string[]} typeAndKey
 */
export function address(...typeAndKey) {
  return `#/actors/${typeAndKey.map(encodeURIComponent).join("/")}`;
}

/**
 * Makes a link to an actor's page. An actor of another tenant than the chosen one has no page, and is only named.
 * @param {ActorId} actor
 */
export function actorLink({ type, key, tenant }, withType = true) {
  const plain = String(key).replace(/^number:/, "");
  const text = typedKeys.get(`${type} ${plain}`) ?? plain;
  const name = [withType && `${type} `, el("bdi", { class: "key" }, text)];
  if (tenant && tenant !== (session.tenant || session.you.tenant))
    return el("span", null, name, ` of tenant ${tenant}`);
  return el("a", { href: address(type, text) }, name);
}
