// The traffic of messages: rates and latency, the busiest actors, traces, the slowest asks and dead letters.

import { get } from "./api.js";
import { PATTERNS, bar, chart, legend } from "./chart.js";
import { el, prose, section, table } from "./dom.js";
import { count, duration, time } from "./format.js";
import { actorLink } from "./keys.js";
import { deadLetters } from "./letters.js";
import { lacking, live, place } from "./live.js";

/** @typedef {{type: string, key: string, node: number | string, device: string | null}} Located */
/** @typedef {{at_us: number, took_us: number, failed: boolean}} Timed */
/** @typedef {{client: string, parts: {kind: string, what: string, us: number}[], meanwhile: string[], trace: string | null}} Why */
/** @typedef {Located & Timed & Why} SlowAsk */

const ROWS_MAX = 10;

/** @param {string} text */
function empty(text) {
  return el("p", { class: "empty" }, prose(text));
}

/** @param {Timed} timed */
function failed({ failed }) {
  return failed && el("span", { class: "badge error" }, "failed");
}

/** @param {{step_s: number, points: Record<string, number>[]}} history */
function charts({ step_s, points }) {
  if (points.length === 0) return empty(`No data yet. Nodes add a point every ${step_s} s.`);
  const axis = { timesUs: points.map((point) => point.at_us), stepUs: step_s * 1e6 };
  /** @type {(name: string, field: string) => import("./chart.js").Line} */
  const line = (name, field) => ({ name, values: points.map((point) => point[field]) });
  const rates = [line("All", "messages_per_s"), line("Asks", "asks_per_s")];
  return el(
    "div",
    { class: "charts" },
    chart("Messages a second", axis, rates, (rate) => `${count(rate)}/s`),
    chart("Latency of asks", axis, [line("p50", "p50_us"), line("p99", "p99_us")], duration),
    chart(`Dead letters in ${step_s} s`, axis, [line("New", "dead_letters")], count),
  );
}

/** @param {{actors: (Located & {tenant: string | null, per_second: number})[]}} busy */
function busiest({ actors }) {
  return table(
    [
      { title: "Actor", cell: actorLink },
      { title: "Runs on", cell: place },
      { title: "Messages/s", numeric: true, cell: (actor) => count(actor.per_second) },
    ],
    actors.slice(0, ROWS_MAX),
    {
      caption: "Busiest actors",
      key: ({ tenant, type, key }) => `${tenant} ${type} ${key}`,
      empty: "None was found at work. A type's table, sorted by _handled, shows which have had the most messages.",
    },
  );
}

/** @param {{traces: (Timed & {id: string, type: string, key: string, spans: number})[]}} recent */
function traceTable({ traces }) {
  return table(
    [
      { title: "Trace", cell: ({ id, at_us }) => el("a", { href: `#/messages/traces/${id}` }, time(at_us)) },
      { title: "Begins at", cell: (trace) => [actorLink(trace), " ", failed(trace)] },
      { title: "Steps", numeric: true, cell: (trace) => count(trace.spans) },
      { title: "Took", numeric: true, cell: (trace) => duration(trace.took_us) },
    ],
    traces.slice(0, ROWS_MAX),
    { caption: "Traces", key: ({ id }) => id, empty: "None yet. Open an actor and ask it: that ask is traced." },
  );
}

/** @param {SlowAsk} ask */
function slowAsk(ask) {
  const parts = ask.parts.map((part) => ({ ...part, pattern: PATTERNS[part.kind] }));
  const trace = ask.trace && el("a", { href: `#/messages/traces/${ask.trace}` }, "Show its trace");
  const where = el("span", { class: "muted" }, `at ${time(ask.at_us)} on ${place(ask)}, from ${ask.client}`);
  return el(
    "li",
    { "data-key": `${ask.at_us} ${ask.node}` },
    el("div", { class: "row" }, el("b", null, duration(ask.took_us)), actorLink(ask), failed(ask), where, trace),
    bar(parts, ask.took_us),
    legend(parts),
    ask.meanwhile.length > 0 &&
      el("p", { class: "about" }, el("b", null, "Meanwhile: "), prose(ask.meanwhile.join(" "))),
  );
}

/** @param {{hours: {at_us: number, asks: SlowAsk[]}[]}} slow */
function slowest({ hours }) {
  const details = hours
    .filter(({ asks }) => asks.length > 0)
    .map(({ at_us, asks }, i) => {
      const summary = el("summary", null, `The hour from ${time(at_us)}: up to ${duration(asks[0].took_us)}`);
      const list = el("ol", { class: "slow" }, asks.map(slowAsk));
      return el("details", { open: i === 0, "data-key": at_us }, summary, list);
    });
  return details.length ? details : empty("No asks yet. Open an actor and ask it, or run `ringhold actor ask`.");
}

/**
 * @param {HTMLElement} root
 * @param {string[]} _parts
 * @param {AbortSignal} signal
 */
export function show(root, _parts, signal) {
  /** @type {(route: string, everyMs: number, draw: (answer: any) => import("./dom.js").Child) => HTMLElement} */
  const panel = (route, everyMs, draw) =>
    live(signal, everyMs, async (signal) => {
      const answer = await get(`/console/${route}`, signal);
      return [lacking(answer.silent), draw(answer)];
    }).element;
  const latency = "All nodes together. Half of the asks are answered within p50, and 99 of 100 within p99.";
  const busy = "Sampled every ten seconds. An actor with few messages may be missing.";
  const sample = "The newest that nodes have. They trace a sample of messages while this page is open.";
  root.append(
    el("h1", null, "Messages"),
    section("The last hour", latency, panel("history", 5000, charts)),
    el(
      "div",
      { class: "columns" },
      section("Busiest actors", busy, panel("busy", 10000, busiest)),
      section("Traces", sample, panel("traces", 5000, traceTable)),
    ),
    section("Slowest asks", "Nodes keep each hour's slowest asks, with their timings.", panel("slow", 10000, slowest)),
    deadLetters(signal),
  );
}
