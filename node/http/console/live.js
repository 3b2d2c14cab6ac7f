// A part of a page that keeps itself up to date.

import { ApiError, get, poll } from "./api.js";
import { el, failure, fill, prose } from "./dom.js";
import { session } from "./main.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{node: number | string, why: string}[]} Silent The nodes that did not answer a request. */

const TICK_MS = 500;

/**
 * Returns the pause between two readings of a table. Each makes every node write a checkpoint and read all its
 * actors, which takes about 5 ms of a core and 2 ms for each MB. The pause keeps that below 1 % on the fullest node.
 */
export function tablePauseMs() {
  const { nodes = [], devices = [] } = session.cluster ?? {};
  const bytes = nodes.map(({ number }) =>
    devices.reduce((sum, { node, memory_bytes }) => sum + (node === number ? (memory_bytes ?? 0) : 0), 0),
  );
  return 2000 + 300 * (Math.max(0, ...bytes) / 1e6);
}

/**
 * Repeatedly shows the result of `load`. After an error, the last content stays below the message, unless the request
 * was invalid. That is repeated too, because a deploy can make it valid.
 * @param {AbortSignal} signal
 * @param {number | (() => number)} pauseMs The time between two readings.
 * @param {(signal: AbortSignal) => Promise<Child[]>} load
 */
export function live(signal, pauseMs, load) {
  const problem = el("div", { class: "problem" });
  const loading = el("span", { class: "empty" }, "Loading…");
  const content = el("div", { class: "stack" }, loading);
  const pause = typeof pauseMs === "number" ? () => pauseMs : pauseMs;
  let run = new AbortController();

  /** Reads at once, in place of a reading that is under way. */
  function refresh() {
    run.abort();
    run = new AbortController();
    const either = AbortSignal.any([signal, run.signal]);
    let dueMs = 0;
    poll(either, TICK_MS, async () => {
      if (performance.now() < dueMs) return;
      try {
        fill(content, ...(await load(either)));
        fill(problem);
      } catch (error) {
        if (either.aborted) return;
        loading.remove();
        if (error instanceof ApiError && error.status === 400) fill(content);
        fill(problem, refusal(error));
      }
      dueMs = performance.now() + pause();
    });
  }

  refresh();
  return { element: el("div", null, problem, content), refresh };
}

/**
 * Draws the answer to a request, which is repeated until it succeeds.
 * @param {AbortSignal} signal
 * @param {string} path
 * @param {(answer: any) => Child[]} draw
 */
export function once(signal, path, draw) {
  const done = new AbortController();
  return live(AbortSignal.any([signal, done.signal]), 2000, async (signal) => {
    const children = draw(await get(path, signal));
    done.abort();
    return children;
  }).element;
}

/**
 * Shows an error. One that points at its place with a caret keeps its columns.
 * @param {unknown} error
 */
export function refusal(error) {
  const [, text, place] = (error instanceof ApiError && error.text.match(/^([^]*)\n(.*\n *\^+)$/)) || [];
  if (!place) return failure(error);
  return el("div", { class: "notice error", role: "alert" }, prose(text), el("pre", { class: "caret" }, place));
}

/**
 * Names a node as all pages do: `3 (c)`.
 * @param {number | string} node Its number or its name.
 */
export function nodeName(node) {
  const found = session.cluster?.nodes.find(({ number, name }) => number === node || name === node);
  return found?.name ? `${found.number} (${found.name})` : String(node);
}

/**
 * Names a node and a device.
 * @param {{node: number | string, device?: string | null}} at
 */
export function place({ node, device }) {
  return `node ${nodeName(node)}${device ? `, ${device}` : ""}`;
}

/**
 * Lists the nodes that are missing from an answer.
 * @param {Silent} silent
 */
export function lacking(silent) {
  return silent.map(({ node, why }) =>
    el("p", { class: "notice warning" }, `Without node ${nodeName(node)}: `, prose(why)),
  );
}
