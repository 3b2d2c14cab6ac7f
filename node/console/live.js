// A part of a page that keeps itself up to date.

import { ApiError, get, poll } from "./api.js";
import { el, failure, fill, prose } from "./dom.js";
import { session } from "./main.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{node: number | string, why: string}[]} Silent The nodes that did not answer a request. */

/** How many readings the pause follows. The quickest counts, since the others have also waited for something else. */
const READINGS = 3;

/**
 * Shows what `load` returns, again and again. After an error the last content stays, below the error.
 * @param {AbortSignal} signal
 * @param {number} everyMs The shortest pause between two readings.
 * @param {(signal: AbortSignal) => Promise<Child[]>} load
 * @param {number} rest For readings whose cost grows with the data: the pause is this many times as long as they take.
 */
export function live(signal, everyMs, load, rest = 0) {
  const problem = el("div", { class: "problem" });
  const content = el("div", { class: "stack" }, el("span", { class: "empty" }, "Loading…"));
  let run = new AbortController();
  /** @type {number[]} */
  let tookMs = [];

  /** Reads at once, in place of a reading that is under way. */
  function refresh() {
    run.abort();
    run = new AbortController();
    const either = AbortSignal.any([signal, run.signal]);
    let dueMs = 0;
    poll(either, everyMs, async () => {
      const startMs = performance.now();
      if (startMs < dueMs) return;
      try {
        const children = await load(either);
        tookMs = [...tookMs, performance.now() - startMs].slice(-READINGS);
        dueMs = tookMs.length > 1 ? performance.now() + rest * Math.min(...tookMs) : 0;
        fill(content, ...children);
        fill(problem);
      } catch (error) {
        if (either.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        fill(problem, refusal(error));
        if (tookMs.length === 0 || error.status === 400) fill(content);
        if (error.status === 400) dueMs = Infinity;
      }
    });
  }

  refresh();
  return { element: el("div", null, problem, content), refresh };
}

/**
 * Shows what `draw` makes of the answer to a request, which is repeated only until there is one.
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
 * Returns the name of a node that is given by its number.
 * @param {number | string} node
 */
export function nodeName(node) {
  return session.cluster?.nodes.find(({ number }) => number === node)?.name ?? String(node);
}

/**
 * Says on which node and device something is.
 * @param {{node: number | string, device?: string | null}} at
 */
export function place({ node, device }) {
  return device ? `${nodeName(node)}, ${device}` : nodeName(node);
}

/**
 * Says which nodes an answer lacks.
 * @param {Silent} silent
 */
export function lacking(silent) {
  return silent.map(({ node, why }) =>
    el("p", { class: "notice warning" }, `Without node ${nodeName(node)}: `, prose(why)),
  );
}
