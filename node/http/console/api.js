// Requests to `ringhold http`. Integers that a JavaScript number would round arrive as BigInt, and are sent exactly.

import { json } from "./format.js";
import { parse } from "./json.js";

/** The gateway's URL. Behind a proxy it may have a path. */
const BASE = new URL("..", import.meta.url);
const TOKEN_ITEM = `token ${BASE.pathname}`;

/** Returns whether this tab has signed in. */
export function hasToken() {
  return sessionStorage.getItem(TOKEN_ITEM) !== null;
}

/** @param {string | null} token */
export function setToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN_ITEM);
  else sessionStorage.setItem(TOKEN_ITEM, token);
}

/** A request that failed. `status` is 0 if `ringhold http` itself did not answer. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} text What went wrong, for the reader.
   * @param {Record<string, any>} details The server's `error` object: `kind`, and for a message `path` and `hint`.
   */
  constructor(status, text, details = {}) {
    super(text);
    this.status = status;
    this.text = text;
    this.details = details;
  }
}

/**
 * Sends a request and reads its whole answer. Throws an `ApiError`, or the signal's reason.
 * @param {string} path
 * @param {RequestInit & {headers?: Record<string, string>}} options
 */
async function request(path, options) {
  const token = sessionStorage.getItem(TOKEN_ITEM);
  const headers = { ...options.headers, ...(token ? { authorization: `Bearer ${token}` } : {}) };
  let response, text;
  try {
    response = await fetch(new URL(`.${path}`, BASE), { cache: "no-store", ...options, headers });
    text = await response.text();
  } catch {
    options.signal?.throwIfAborted();
    throw new ApiError(0, response ? "The answer broke off." : "`ringhold http` does not answer.");
  }
  if (response.ok) return { text, headers: response.headers };
  const details = response.headers.get("content-type")?.includes("json") ? parse(text).error : undefined;
  // Only a proxy answers like this.
  if (!details && response.status >= 502) throw new ApiError(0, "`ringhold http` does not answer.");
  throw new ApiError(response.status, details?.message ?? `HTTP status ${response.status}`, details);
}

/**
 * Gets one JSON value.
 * @param {string} path
 * @param {AbortSignal} [signal]
 */
export async function get(path, signal) {
  return parse((await request(path, { signal })).text);
}

/**
 * Gets a JSON value for each line, and the headers.
 * @param {string} path
 * @param {AbortSignal} [signal]
 */
export async function lines(path, signal) {
  const { text, headers } = await request(path, { signal });
  return { rows: text.split("\n").filter(Boolean).map(parse), headers };
}

/**
 * Posts `body` as JSON. Returns the answer, or null if it is empty.
 * @param {string} path
 * @param {unknown} body
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [headers]
 */
export async function post(path, body, signal, headers) {
  const options = { method: "POST", body: json(body), headers: { "content-type": "application/json", ...headers } };
  const { text } = await request(path, { ...options, signal });
  return text ? parse(text) : null;
}

/**
 * Deletes a resource.
 * @param {string} path
 */
export async function remove(path) {
  await request(path, { method: "DELETE" });
}

/**
 * Saves a table as a CSV file for spreadsheets. Nothing is saved unless the table is complete.
 * @param {string} path
 * @param {string} name
 * @param {AbortSignal} signal
 */
export async function downloadCsv(path, name, signal) {
  const { text } = await request(path, { signal });
  const href = URL.createObjectURL(new Blob(["\ufeff", text], { type: "text/csv" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

/**
 * Runs `work` now, and `everyMs` after each run, until `signal` aborts. Pauses while the tab is hidden. Continues after
 * errors, so `work` must catch any that it wants to show.
 * @param {AbortSignal} signal
 * @param {number} everyMs
 * @param {() => unknown} work
 */
export async function poll(signal, everyMs, work) {
  while (!signal.aborted) {
    try {
      await work();
    } catch (error) {
      if (!signal.aborted && !(error instanceof ApiError)) reportError(error);
    }
    await new Promise((resume) => setTimeout(resume, everyMs));
    if (document.hidden) {
      await new Promise((resume) => document.addEventListener("visibilitychange", resume, { once: true, signal }));
    }
  }
}
