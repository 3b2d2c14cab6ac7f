// The form that sends a message to an actor. It is built from the schema of the actor's type.

import { ApiError, get, post } from "./api.js";
import { el, fill } from "./dom.js";
import { editor } from "./editors.js";
import { duration, json } from "./format.js";
import { refusal } from "./live.js";

/** @typedef {import("./schemas.js").Schema} Schema */
/** @typedef {HTMLInputElement | HTMLTextAreaElement | HTMLSelectElement} Control */

const TRACING_WITHIN_MS = 2000;

/** @param {number} bytes */
function randomHex(bytes) {
  return Array.from(crypto.getRandomValues(new Uint8Array(bytes)), (n) => n.toString(16).padStart(2, "0")).join("");
}

/**
 * Makes the form that asks or tells one actor. `adopt` gives it the messages of a later schema.
 * @param {Schema} schema
 * @param {() => import("./keys.js").Location} locate
 * @param {() => void} sent Is called after each message that may have reached the actor.
 */
export function messageForm(schema, locate, sent) {
  let message = editor(schema.message, { path: "", language: schema.language });
  const notice = el("p", { class: "notice", hidden: true }, "A deploy has changed the messages. Check the fields.");
  const outcome = el("div", { class: "stack", role: "status", "aria-label": "Reply" });
  const ask = el("button", { class: "primary", value: "ask" }, "Ask");
  const buttons = el("div", { class: "row" }, ask, el("button", { value: "tell" }, "Tell"));
  const fields = el("div", { class: "fields" }, message.nodes);
  let isSending = false;

  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (isSending) return;
    isSending = true;
    notice.hidden = true;
    const verb = event.submitter?.getAttribute("value") ?? "ask";
    const trace = randomHex(16);
    const link = el("a", { href: `#/messages/traces/${trace}` }, "Show its trace");
    fill(outcome, el("p", { class: "muted" }, "Sending…"));
    mark(fields, null);
    try {
      const body = message.read();
      // Nodes trace only for a while after a request for traces. The message is sent even if that one fails.
      await get(`/console/traces/${trace}`, AbortSignal.timeout(TRACING_WITHIN_MS)).catch(() => null);
      const startMs = performance.now();
      // Leaving the page does not abort it: that would only leave open whether it was sent.
      const headers = { traceparent: `00-${trace}-${randomHex(8)}-01` };
      const { path, parameters } = locate();
      const query = parameters.key ? `?${new URLSearchParams(parameters)}` : "";
      const reply = await post(`${path}/${verb}${query}`, body, undefined, headers);
      const took = duration(Math.round(performance.now() - startMs) * 1000);
      const said = verb === "ask" ? `The reply came after ${took}. ` : "The actor's node has accepted the message. ";
      fill(outcome, verb === "ask" && el("pre", null, json(reply, 2)), el("p", { class: "muted" }, said, link));
    } catch (error) {
      const { status, details } = error instanceof ApiError ? error : new ApiError(0, "");
      fill(outcome, refusal(error), (status === 422 || status === 504) && el("p", null, link));
      mark(fields, details.path);
    }
    isSending = false;
    sent();
  }

  /** @param {Schema} next */
  function adopt(next) {
    if (json([next.message, next.language]) === json([schema.message, schema.language])) return;
    schema = next;
    const earlier = controlsOf(fields);
    const focused = document.activeElement;
    message = editor(schema.message, { path: "", language: schema.language });
    fields.replaceChildren(...message.nodes);
    carryOver(earlier, fields, focused);
    notice.hidden = false;
  }

  const attributes = { class: "stack", "aria-label": "Send a message", onsubmit, onkeydown: ignoreHeldEnter };
  return { element: el("form", attributes, fields, notice, buttons, outcome), adopt };
}

/**
 * Makes Enter send one message, however long it is held.
 * @param {KeyboardEvent} event
 */
function ignoreHeldEnter(event) {
  if (event.key === "Enter" && event.repeat && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();
}

/** @param {HTMLElement} fields */
function controlsOf(fields) {
  return /** @type {Control[]} */ ([...fields.querySelectorAll("[aria-label]")]);
}

/**
 * Copies the user's input, and the focus, to the new controls that have the same name and type.
 * @param {Control[]} earlier
 * @param {HTMLElement} fields
 * @param {Element | null} focused
 */
function carryOver(earlier, fields, focused) {
  /** @param {Control} control */
  const caption = (control) => control.previousElementSibling?.textContent;
  for (const old of earlier) {
    const fresh = controlsOf(fields).find((control) => caption(control) === caption(old));
    if (!fresh) continue;
    if (old === focused) fresh.focus();
    if (old instanceof HTMLSelectElement) {
      // The following controls belong to a variant that is gone.
      if (![.../** @type {HTMLSelectElement} */ (fresh).options].some(({ value }) => value === old.value)) return;
      if (!old.selectedOptions[0].defaultSelected) fresh.value = old.value;
      fresh.dispatchEvent(new Event("change"));
    } else if (old instanceof HTMLInputElement && old.checked !== old.defaultChecked) {
      /** @type {HTMLInputElement} */ (fresh).checked = old.checked;
    } else if (old.value !== old.defaultValue) {
      fresh.value = old.value;
    }
  }
}

/**
 * Marks and focuses the control whose value is wrong.
 * @param {HTMLElement} fields
 * @param {string | null | undefined} path Where the error is. The node begins it with the message's name.
 */
function mark(fields, path) {
  const controls = controlsOf(fields);
  /** @param {string | null | undefined} label */
  const find = (label) => controls.findLast((control) => control.ariaLabel === label);
  const wrong = find(path) ?? find(path?.replace(/^\w+\./, ""));
  for (const control of controls) control.ariaInvalid = control === wrong ? "true" : null;
  wrong?.focus();
}
