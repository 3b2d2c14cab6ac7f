// The schemas of the actor types. A deploy can change them while a page is open.

import { get } from "./api.js";
import { json } from "./format.js";
import { setKeyTypes } from "./keys.js";
import { live } from "./live.js";

/** @typedef {import("./types.js").Type} Type */
/**
 * @typedef {object} Schema
 * @property {string} name
 * @property {string} about
 * @property {import("./types.js").Language} language
 * @property {string} key The type of the key, or `untyped`.
 * @property {Type} state
 * @property {Type} message
 */
/**
 * Draws a part of a page once. `adopt` is called with each later schema that differs. `check` looks for one at once.
 * @template T
 * @typedef {(first: T, check: () => Promise<void>) => {children: HTMLElement[], adopt: (next: T) => void}} Draw
 */

const CHECK_INTERVAL_MS = 3000;

/**
 * Draws a part of a page that follows all actor types.
 * @param {AbortSignal} signal
 * @param {Draw<Schema[]>} draw
 */
export function followTypes(signal, draw) {
  return follow(signal, () => readAll(signal), draw);
}

/**
 * Draws a part of a page that follows one actor type.
 * @param {AbortSignal} signal
 * @param {string} name
 * @param {Draw<Schema>} draw
 */
export function followType(signal, name, draw) {
  // Links need the keys of all types. For an unknown name, the gateway's error lists the known ones.
  const read = async () =>
    (await readAll(signal)).find((schema) => schema.name === name) ??
    schemaOf(await get(`/actors/${encodeURIComponent(name)}`, signal));
  return follow(signal, read, draw);
}

/**
 * @template T
 * @param {AbortSignal} signal
 * @param {() => Promise<T>} read
 * @param {Draw<T>} draw
 */
function follow(signal, read, draw) {
  /** @type {ReturnType<Draw<T>> | undefined} */
  let drawn;
  let known = "";

  async function check() {
    // The page's other readings fail for the same reasons, and show them.
    const next = await read().catch(() => null);
    if (!next || json(next) === known) return;
    known = json(next);
    drawn?.adopt(next);
  }

  return live(signal, CHECK_INTERVAL_MS, async () => {
    if (drawn) {
      await check();
    } else {
      const first = await read();
      known = json(first);
      drawn = draw(first, check);
    }
    return drawn.children;
  }).element;
}

/** @param {AbortSignal} signal */
async function readAll(signal) {
  const schemas = /** @type {Schema[]} */ (await get("/actors", signal)).map(schemaOf);
  setKeyTypes(schemas);
  return schemas;
}

/**
 * Leaves out the counters, so that only a deploy changes the result. `layout_hash` does not cover all of it.
 * @param {Schema} described
 * @returns {Schema}
 */
function schemaOf({ name, about, language, key, state, message }) {
  return { name, about, language, key, state, message };
}
