// Parses JSON without rounding integers or reordering keys. `JSON.parse` does both: a plain object lists keys such as
// "30" and "4" in ascending order.

/** A string, and its colon if it is a key. */
const STRING = /"[^"\\]*(?:\\.[^"\\]*)*"(\s*:)?/g;
/** Matches at least every key that is an integer, which may be written with escapes. */
const INTEGER_KEY = /"(\d|\\u003\d)+"\s*:/;

/**
 * Parses JSON. Large integers become BigInt. Objects list their keys in the order of the text, also when they are
 * written as JSON again. Their keys must not be changed.
 * @param {string} text
 * @returns {any}
 */
export function parse(text) {
  // Parsing the unchanged text first keeps the positions in syntax errors right.
  const value = JSON.parse(text, exact);
  if (!INTEGER_KEY.test(text)) return value;
  // With a prefix, no key is an integer.
  const prefixed = text.replace(STRING, (string, colon) => (colon ? `"_${string.slice(1)}` : string));
  return JSON.parse(prefixed, unprefixed);
}

/** @typedef {(key: string, value: any, context?: {source?: string}) => unknown} Reviver */

/** @type {Reviver} */
function exact(_, value, context) {
  const rounded = typeof value === "number" && !Number.isSafeInteger(value);
  return rounded && context?.source?.match(/^-?\d+$/) ? BigInt(context.source) : value;
}

/** @type {Reviver} */
function unprefixed(key, value, context) {
  if (!(value instanceof Object) || Array.isArray(value)) return exact(key, value, context);
  const entries = Object.entries(value).map(([name, part]) => [name.slice(1), part]);
  // Only a proxy can list integer keys in another order.
  return new Proxy(Object.fromEntries(entries), { ownKeys: () => entries.map(([name]) => name) });
}
