// The dialog that previews an action, asks for confirmation, and shows the outcome.

import { post } from "./api.js";
import { el, failure, fill, prose } from "./dom.js";

/**
 * @typedef {{
 *   title: string, effects: string[], warnings?: string[], command?: string, token?: string, nothing_to_do?: boolean,
 * }} Preview
 * @typedef {{said: string[], problems: string[]}} Outcome An action with problems has missed its aim, or leaves a risk.
 */

/**
 * Previews an operator's action in a dialog, asks for confirmation, runs the action, and shows the outcome.
 * @param {string} action
 * @param {Record<string, unknown>} parameters
 * @returns {Promise<boolean>} Whether the action has run, once the dialog is closed.
 */
export function confirmAction(action, parameters) {
  const path = `/console/operate/${action}`;
  return confirmation(
    () => post(`${path}/preview`, parameters),
    ({ token }) => post(path, { ...parameters, token }),
  );
}

/**
 * Shows a preview in a dialog, and runs the action once it is confirmed. Does nothing while another dialog is open.
 * @param {() => Preview | Promise<Preview>} describe
 * @param {(preview: Preview) => Promise<Outcome | string[]>} run Sentences alone are an outcome without problems.
 * @returns {Promise<boolean>} Whether the action has run, once the dialog is closed.
 */
export async function confirmation(describe, run) {
  if (document.querySelector("dialog[open]")) return false;
  const { dialog, title, body, close, confirm } = openDialog();
  const closed = next(dialog, "close");
  let done = false;
  let started = false;
  try {
    const preview = await describe();
    fill(title, prose(preview.title));
    fill(body, ...previewContent(preview));
    if (!preview.nothing_to_do) {
      confirm.disabled = false;
      await Promise.race([closed, next(confirm, "click")]);
      started = dialog.open;
    }
    if (started) {
      confirm.hidden = true;
      close.textContent = "Hide";
      close.focus();
      fill(body, el("p", { class: "notice" }, "Working… This can take minutes. The outcome will be shown here."));
      const outcome = await run(preview);
      fill(body, ...outcomeContent(Array.isArray(outcome) ? { said: outcome, problems: [] } : outcome, preview));
      done = true;
    }
  } catch (error) {
    fill(body, failure(error));
  }
  confirm.hidden = true;
  close.textContent = "Close";
  if (started && !dialog.open) dialog.showModal();
  if (dialog.open) await next(dialog, "close");
  dialog.remove();
  return done;
}

function openDialog() {
  const title = el("h2", { id: "dialog-title" }, "Preview");
  const body = el("div", { "aria-live": "polite" }, el("p", { class: "muted" }, "Asking the cluster…"));
  const close = el("button", { onclick: () => dialog.close() }, "Cancel");
  // It is shown from the start, so that it never appears where Cancel has just been.
  const confirm = el("button", { class: "primary", disabled: true }, "Confirm");
  const buttons = el("div", { class: "row end" }, close, confirm);
  const dialog = el("dialog", { "aria-labelledby": title.id }, title, body, buttons);
  ignoreRepeats(buttons);
  document.body.append(dialog);
  dialog.showModal();
  return { dialog, title, body, close, confirm };
}

/**
 * Ignores the second click of a double click, and a held Enter key. Both would press a button that the user has not
 * seen yet: Confirm after an action's button, or Close after Confirm.
 * @param {HTMLElement} buttons
 */
function ignoreRepeats(buttons) {
  buttons.addEventListener("click", (event) => event.detail > 1 && event.stopPropagation(), { capture: true });
  buttons.addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
}

/**
 * Waits for an event.
 * @param {Element} target
 * @param {string} name
 */
function next(target, name) {
  return new Promise((resolve) => target.addEventListener(name, resolve, { once: true }));
}

/** @param {Preview} preview */
function previewContent({ warnings = [], effects, command }) {
  const equivalent = [el("p", { class: "muted" }, "On the command line:"), el("pre", null, command)];
  return [warnings.map(warning), list(effects), command ? equivalent : null];
}

/**
 * @param {Outcome} outcome
 * @param {Preview} preview
 */
function outcomeContent({ said, problems }, { warnings = [] }) {
  if (problems.length === 0) {
    return [el("p", { class: warnings.length ? "notice warning" : "notice good" }, "Done."), list(said)];
  }
  const heading = el("b", null, "The action has run, but problems remain.");
  return [el("div", { class: "notice warning", role: "alert" }, heading, list(problems)), list(said)];
}

/** @param {string} text */
function warning(text) {
  return el("p", { class: "notice warning" }, prose(text));
}

/** @param {string[]} sentences */
function list(sentences) {
  const items = sentences.map((sentence) => el("li", null, prose(sentence)));
  return el("ul", null, items);
}
