// One trace as a waterfall: the path of a message and of its consequences through nodes, queues and handlers.

import { get } from "./api.js";
import { PATTERNS, bar, legend } from "./chart.js";
import { el, section } from "./dom.js";
import { duration, plural, time } from "./format.js";
import { actorLink } from "./keys.js";
import { lacking, live, place } from "./live.js";

/**
 * @typedef {object} Span
 * @property {string} id
 * @property {string | null} parent
 * @property {"ask" | "message" | "handler"} kind
 * @property {string} type
 * @property {string} key
 * @property {string} node
 * @property {string | null} device
 * @property {number | null} worker
 * @property {number} at_us
 * @property {number} took_us
 * @property {number} held_us
 * @property {boolean} failed
 */
/** @typedef {{span: Span, depth: number, children: Span[]}} Step */

const VERBS = { ask: "Ask", message: "Message to", handler: "Handler of" };
const HELD = { what: "held back", pattern: PATTERNS.HeldBack };
const WAITING = { what: "on its way and in the queue", pattern: PATTERNS.Queued };
const HANDLER = { what: "in the handler", pattern: PATTERNS.Handled };
const OPEN = { what: "the rest, such as a commit", pattern: PATTERNS.Committed };
const INDENT_MAX = 8;

/**
 * Orders spans so that each follows its cause. A span whose parent is missing begins a new tree.
 * @param {Span[]} spans
 */
function stepsOf(spans) {
  const left = new Set([...spans].sort((a, b) => a.at_us - b.at_us));
  const ids = new Set(spans.map(({ id }) => id));
  /** @type {(span: Span, depth: number) => Step[]} */
  const visit = (span, depth) => {
    if (!left.delete(span)) return [];
    const children = [...left].filter(({ parent }) => parent === span.id);
    return [{ span, depth, children }, ...children.flatMap((child) => visit(child, depth + 1))];
  };
  return [...left].filter(({ parent }) => !parent || !ids.has(parent)).flatMap((span) => visit(span, 0));
}

/**
 * Divides a span's time. The clocks of two nodes differ, so a handler may seem to begin outside its message's span.
 * @param {Step} step
 */
function partsOf({ span, children }) {
  if (span.kind === "handler") return [{ ...HANDLER, us: span.took_us }];
  const held = Math.min(span.held_us, span.took_us);
  const handler = children.find(({ kind }) => kind === "handler");
  const begun = handler ? Math.max(held, Math.min(handler.at_us - span.at_us, span.took_us)) : held;
  const parts = [
    { ...HELD, us: held },
    { ...WAITING, us: begun - held },
    { ...OPEN, us: span.took_us - begun },
  ];
  return parts.filter(({ us }) => us > 0);
}

/** @param {Span[]} spans */
function waterfall(spans) {
  const startUs = Math.min(...spans.map((span) => span.at_us));
  const wholeUs = Math.max(...spans.map((span) => span.at_us - startUs + span.took_us));
  const rows = stepsOf(spans).map((step) => {
    const { span, depth } = step;
    const parts = partsOf(step);
    const failed = span.failed && [" ", el("span", { class: "badge error" }, "failed")];
    const where = el("small", null, place(span), span.worker !== null && `, worker ${span.worker}`);
    const indent = { style: { "--depth": Math.min(depth, INDENT_MAX) } };
    const name = el("div", indent, `${VERBS[span.kind]} `, actorLink(span), failed, where);
    const waits = parts.filter(({ what }) => what === HELD.what || what === WAITING.what);
    const detail = waits.map(({ what, us }) => `; ${duration(us)} ${what}`);
    const afterUs = span.at_us - startUs;
    const text = el("small", null, el("b", null, duration(span.took_us)), ` from +${duration(afterUs)}`, detail);
    return el("li", { "data-key": span.id }, name, el("div", null, bar(parts, wholeUs, afterUs), text));
  });
  const nodes = plural(new Set(spans.map(({ node }) => node)).size, "node");
  return [
    el("p", null, `${plural(spans.length, "step")} on ${nodes} in ${duration(wholeUs)}, at ${time(startUs)}.`),
    legend([HELD, WAITING, HANDLER, OPEN]),
    el("ol", { class: "waterfall", "aria-label": "Steps" }, rows),
  ];
}

/**
 * @param {HTMLElement} root
 * @param {string[]} parts
 * @param {AbortSignal} signal
 */
export function show(root, [, id], signal) {
  /** @type {Map<string, Span>} Spans stay on the page when the nodes forget them. */
  const spans = new Map();
  const none = "No node has this trace. A new one appears here within seconds; an old one has made room for others.";
  const { element } = live(signal, 2000, async (signal) => {
    const answer = await get(`/console/traces/${encodeURIComponent(id)}`, signal);
    for (const span of answer.spans) spans.set(span.id, span);
    return [lacking(answer.silent), spans.size ? waterfall([...spans.values()]) : el("p", { class: "empty" }, none)];
  });
  const about = "Time runs to the right. Each step is below the one that caused it, and is timed by its node's clock.";
  root.append(
    el("nav", { "aria-label": "Breadcrumb" }, el("a", { href: "#/messages" }, "Messages")),
    el("h1", null, "Trace ", el("code", { class: "muted" }, id)),
    section("Waterfall", about, element),
  );
}
