// Actors' keys: in requests, in the page's address, and as links.

import { el } from "./dom.js";
import { session } from "./main.js";

/** @typedef {{type: string, key: string | number | bigint, tenant?: string | null, key_is?: "text" | "hash"}} ActorId */
/** @typedef {{path: string, parameters: Record<string, string>}} Location */

const NAME_BYTES_MAX = 8;

/** @type {Map<string, string>} Nodes give keys such as `%` or `hash:TEXT` as numbers. These were opened as text. */
const typedKeys = new Map();

/** @type {Map<string, string>} The key that each actor type declares, or `untyped`. */
let keyTypes = new Map();

/**
 * Replaces the known key types, by which links are written.
 * @param {import("./schemas.js").Schema[]} schemas
 */
export function setKeyTypes(schemas) {
  keyTypes = new Map(schemas.map(({ name, key }) => [name, key]));
}

/** @param {string} declared The type of a key. */
function isTextKey(declared) {
  return /^(Text<|Uuid$)/.test(declared);
}

/**
 * Adds `key_is` to an id from a state or a table. The console's other requests return it with the id.
 * @param {ActorId} actor
 * @returns {ActorId}
 */
export function withKeyKind({ type, key }) {
  if (!isTextKey(keyTypes.get(type) ?? "")) return { type, key };
  return { type, key, key_is: typeof key === "string" ? "text" : "hash" };
}

/**
 * Returns an actor's path and parameters in the API, and the filter that finds it in a table.
 * @param {import("./schemas.js").Schema} schema
 * @param {string} key The key in the page's address.
 * @param {boolean} exists If so, the key may be a guess, and must not decide between a name and a number.
 */
export function locate({ name: type, key: declared }, key, exists = false) {
  const prefix = exists && !key.startsWith("whichever:") ? "whichever:" : "";
  const sent = declared === "untyped" ? prefix + explicit(key) : key;
  const literal = declared === "u64" && /^\d+$/.test(key) ? key : `'${sent.replaceAll("'", "''")}'`;
  /** @type {Record<string, string>} A browser would remove these keys from a path. */
  const parameters = sent === "." || sent === ".." ? { key: sent } : {};
  return {
    path: `/actors/${encodeURIComponent(type)}/${parameters.key ? "-" : encodeURIComponent(sent)}`,
    parameters,
    where: `${isTextKey(declared) ? "_name" : "_key"} = ${literal}`,
  };
}

/**
 * Explains how to write a key.
 * @param {import("./schemas.js").Schema} schema
 */
export function keyHint({ key, language }) {
  const isPython = language === "python";
  if (key === "untyped") {
    const short = isPython ? "an `int`, a `str` of up to 8 bytes" : "a name of up to 8 bytes, a number";
    return `The key is ${short}, or \`hash:\` and longer text.`;
  }
  return `The key has the type ${isPython ? pythonKey(key) : `\`${key}\``}: write it as it is, without a prefix.`;
}

/** @param {string} declared The type of a key. */
function pythonKey(declared) {
  const size = /^Text<(\d+)>$/.exec(declared)?.[1];
  if (size) return `\`str\`, up to ${size} bytes`;
  return declared === "Uuid" ? "`UUID`" : "`int`";
}

/**
 * Identifies an actor in `typedKeys`. The same number is another key once a deploy has changed the type of the keys.
 * @param {string} type
 * @param {ActorId["key"]} key
 */
function identity(type, key) {
  return `${type} ${keyTypes.get(type)} ${key}`;
}

/**
 * Makes links show an actor's key as it was typed, until the console is loaded again.
 * @param {ActorId} actor
 * @param {string} typed
 */
export function remember({ type, key }, typed) {
  if (typeof key !== "string" && !/^(number:)?\d+$/.test(typed)) typedKeys.set(identity(type, key), typed);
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
  if (key_is === "hash") {
    return el("span", null, withType && `${type} `, el("bdi", { class: "key" }, String(key).replace(/^#?/, "#")));
  }
  const plain = String(key).replace(/^number:/, "");
  const text = key_is === "text" ? String(key) : (typedKeys.get(identity(type, plain)) ?? plain);
  const name = [withType && `${type} `, el("bdi", { class: "key" }, text)];
  if (tenant && tenant !== (session.tenant || session.you.tenant))
    return el("span", null, name, ` of tenant ${tenant}`);
  return el("a", { href: address(type, text) }, name);
}
