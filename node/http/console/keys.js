// Actors' keys: in requests, in the page's address, and as links.

import { get } from "./api.js";
import { el } from "./dom.js";
import { session } from "./main.js";

/** @typedef {{type: string, key: string | number | bigint, tenant?: string | null, key_is?: "text" | "hash"}} ActorId */
/** @typedef {{path: string, parameters: Record<string, string>}} Location */

const NAME_BYTES_MAX = 8;

/** @type {Map<string, string>} Nodes give keys such as `%` or `hash:TEXT` as numbers. These were opened as text. */
const typedKeys = new Map();

/** @type {Map<string, string>} The key that each actor type declares, or `untyped`. */
const keyTypes = new Map();

/**
 * Learns the keys of all actor types, unless this type's is known.
 * @param {string} type
 * @param {AbortSignal} signal
 */
export async function learnKeyTypes(type, signal) {
  if (!keyTypes.has(type)) for (const { name, key } of await get("/actors", signal)) keyTypes.set(name, key);
}

/** @param {string} type */
export function hasUntypedKeys(type) {
  return keyTypes.get(type) === "untyped";
}

/** @param {string} type */
function hasTextKeys(type) {
  return /^(Text<|Uuid$)/.test(keyTypes.get(type) ?? "");
}

/**
 * Returns an actor's path and parameters in the API, and the filter that finds it in a table.
 * @param {string} type
 * @param {string} key The key in the page's address.
 * @param {string} declared The type of the key.
 * @param {boolean} exists If so, the key may be a guess, and must not decide between a name and a number.
 */
export function locate(type, key, declared = keyTypes.get(type) ?? "untyped", exists = false) {
  const prefix = exists && !key.startsWith("whichever:") ? "whichever:" : "";
  const sent = declared === "untyped" ? prefix + explicit(key) : key;
  const literal = declared === "u64" && /^\d+$/.test(key) ? key : `'${sent.replaceAll("'", "''")}'`;
  /** @type {Record<string, string>} A browser would remove these keys from a path. */
  const parameters = sent === "." || sent === ".." ? { key: sent } : {};
  return {
    path: `/actors/${encodeURIComponent(type)}/${parameters.key ? "-" : encodeURIComponent(sent)}`,
    parameters,
    where: `${hasTextKeys(type) ? "_name" : "_key"} = ${literal}`,
  };
}

/**
 * Explains how to write a key.
 * @param {string} declared The type of the key.
 */
export function keyHint(declared) {
  if (declared === "untyped") return "The key is a name of up to 8 bytes, a number, or `hash:` and longer text.";
  return `The key has the type \`${declared}\`: write it as it is, without a prefix.`;
}

/**
 * Makes links show an actor's key as it was typed, until the console is loaded again.
 * @param {ActorId} actor
 * @param {string} typed
 */
export function remember({ type, key }, typed) {
  if (typeof key !== "string" && !/^(number:)?\d+$/.test(typed)) typedKeys.set(`${type} ${key}`, typed);
}

/**
 * Adds a prefix that marks an untyped key as a number or a name. Without one, nodes refuse `%` or `65` as ambiguous,
 * and a browser would remove `..` from a path. Any other text stays unchanged, for the node to parse or refuse.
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
 * So is one whose key is known only by its hash.
 * @param {ActorId} actor
 */
export function actorLink({ type, key, tenant, key_is }, withType = true) {
  const isText = key_is ? key_is === "text" : hasTextKeys(type) && typeof key === "string";
  if (!isText && (key_is || hasTextKeys(type))) {
    return el("span", null, withType && `${type} `, el("bdi", { class: "key" }, String(key).replace(/^#?/, "#")));
  }
  const plain = String(key).replace(/^number:/, "");
  const text = isText ? String(key) : (typedKeys.get(`${type} ${plain}`) ?? plain);
  const name = [withType && `${type} `, el("bdi", { class: "key" }, text)];
  if (tenant && tenant !== (session.tenant || session.you.tenant))
    return el("span", null, name, ` of tenant ${tenant}`);
  return el("a", { href: address(type, text) }, name);
}
