// Line charts over time, and bars that show where time went.

import { el, svg } from "./dom.js";
import { duration, time } from "./format.js";

/** @typedef {{name: string, values: (number | null | undefined)[]}} Line A value for each time, if there is one. */

const MINUTE_US = 60e6;

/**
 * Returns the top of an axis: a round number whose half is round too.
 * @param {number} highest
 */
function ceiling(highest) {
  const power = 10 ** Math.floor(Math.log10(Math.max(highest, 2)));
  return power * ([1, 2, 4, 6, 8].find((factor) => factor * power >= Math.max(highest, 2)) ?? 10);
}

/**
 * Draws up to two lines, the second dashed. They break off where a value or a time is missing.
 * @param {string} title
 * @param {{timesUs: number[], stepUs: number}} axis The oldest time first.
 * @param {Line[]} lines
 * @param {(value: number | undefined) => string} format Writes a value with its unit.
 */
export function chart(title, { timesUs, stepUs }, lines, format) {
  const endUs = timesUs[timesUs.length - 1];
  const spanUs = MINUTE_US * ([2, 10, 30].find((minutes) => minutes * MINUTE_US >= endUs - timesUs[0]) ?? 60);
  const known = lines.map(({ values }) => values.filter((value) => typeof value === "number"));
  const top = ceiling(Math.max(...known.flat()));

  /** @param {Line} line */
  function trace({ values }) {
    const steps = values.map((value, i) => {
      if (typeof value !== "number" || endUs - timesUs[i] > spanUs) return "";
      const point = [1 - (endUs - timesUs[i]) / spanUs, 1 - value / top].map((share) => (100 * share).toFixed(2));
      const goesOn = typeof values[i - 1] === "number" && timesUs[i] - timesUs[i - 1] < 1.5 * stepUs;
      // A line without length is drawn as a dot.
      return goesOn && endUs - timesUs[i - 1] <= spanUs ? `L${point}` : `M${point}h0`;
    });
    return steps.join("");
  }

  const axes = [0, 0.5, 1].flatMap((share) => {
    const [at, anchor] = [`${100 * share}%`, ["start", "middle", "end"][2 * share]];
    const clock = new Date((endUs - spanUs * (1 - share)) / 1000)
      .toTimeString()
      .slice(0, spanUs > 2 * MINUTE_US ? 5 : 8);
    return [
      svg("line", { x2: "100%", y1: at, y2: at }),
      svg("text", { x: -6, y: at, dy: 4, "text-anchor": "end" }, format(top * (1 - share))),
      svg("text", { x: at, y: "100%", dy: 17, "text-anchor": anchor }, clock),
    ];
  });
  const paths = lines.map((line, i) => svg("path", { class: `line${i}`, d: trace(line) }));
  const plot = svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, paths);
  const summaries = lines.map(({ name, values }, i) => {
    if (known[i].length === 0) return `${name}: no data`;
    return `${name}: now ${format(values.at(-1) ?? undefined)}, at most ${format(Math.max(...known[i]))}`;
  });
  const label = `${title}, from ${time(timesUs[0])} to ${time(endUs)}. ${summaries.join(". ")}`;
  const keys = summaries.map((text, i) => el("li", null, el("span", { class: `stroke line${i}` }), text));
  const picture = svg("svg", { role: "img", "aria-label": label }, axes, plot);
  return el("figure", { class: "chart" }, el("h3", null, title), picture, el("ul", { class: "samples" }, keys));
}

/** @typedef {{what: string, us: number, pattern: number}} Part `pattern` is one of `PATTERNS`. */

/** @type {Record<string, number>} A phase of a message has the same pattern in the slowest asks and in traces. */
export const PATTERNS = { Handled: 0, Queued: 1, Committed: 2, HeldBack: 3, Undivided: 4 };

/**
 * Draws consecutive parts of a duration. The adjacent text must give the same information.
 * @param {Part[]} parts
 * @param {number} wholeUs The time that the full width stands for.
 * @param {number} startUs
 */
export function bar(parts, wholeUs, startUs = 0) {
  /** @param {number} us */
  const share = (us) => `${((100 * us) / (wholeUs || 1)).toFixed(2)}%`;
  const segments = parts.map(({ what, us, pattern }) =>
    el("span", { class: `part pattern${pattern}`, style: { width: share(us) }, title: `${what}: ${duration(us)}` }),
  );
  const before = el("span", { style: { width: share(startUs) } });
  return el("div", { class: "timebar", "aria-hidden": "true" }, before, segments);
}

/**
 * Explains the patterns of a bar.
 * @param {{what: string, us?: number, pattern: number}[]} parts
 */
export function legend(parts) {
  const items = parts.map(({ what, us, pattern }) =>
    el("li", null, el("span", { class: `part pattern${pattern}` }), what, us !== undefined && `: ${duration(us)}`),
  );
  return el("ul", { class: "samples" }, items);
}
