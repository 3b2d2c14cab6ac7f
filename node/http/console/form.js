// A form for the messages of an actor type, built from its schema. The gateway validates the values.

import { ApiError, get, parse, post } from "./api.js";
import { el, fill } from "./dom.js";
import { duration, json } from "./format.js";
import { explicit } from "./keys.js";
import { refusal } from "./live.js";

/** @typedef {{name: string, offset: number, ty: Type}} Field */
/** @typedef {{name: string, fields: Field[]}} Named A struct, or a variant of an enum. */
/** @typedef {{name: string, variants: Named[]}} Enum */
/** @typedef {string | {Array: [Type, number]} | {Struct: Named} | {Enum: Enum}} Type As `GET /actors/TYPE` has it. */
/** @typedef {{nodes: HTMLElement[], read: () => unknown}} Editor The controls for one value. */

/** A longer array is typed as JSON. */
const ITEMS_MAX = 16;
const TRACING_WITHIN_MS = 2000;
const JSON_NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i;

/**
 * Makes the editor of one control. Its label is the value's path, written as in the node's errors.
 * @param {string} path
 * @param {string} hint
 * @param {HTMLElement} control
 * @param {() => unknown} read
 * @returns {Editor}
 */
function labelled(path, hint, control, read) {
  control.ariaLabel = path;
  return { nodes: [el("label", null, el("span", null, path, " ", el("i", null, hint)), control)], read };
}

/**
 * @param {string} path
 * @param {string} hint
 * @param {string} value
 * @param {(text: string) => unknown} convert
 */
function typed(path, hint, value, convert = (text) => text) {
  const input = el("input", { value, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  return labelled(path, hint, input, () => convert(input.value));
}

/**
 * Keeps every digit of a number. Other text stays text: `NaN` is a float, and the node explains the rest.
 * @param {string} text
 */
function number(text) {
  return JSON_NUMBER.test(text.trim()) ? /** @type {any} */ (JSON).rawJSON(text.trim()) : text.trim();
}

/**
 * @param {string} path
 * @param {string} hint
 * @param {unknown} example
 */
function asJson(path, hint, example) {
  const area = el("textarea", { rows: 2, spellcheck: "false" }, json(example));
  return labelled(path, `${hint}, as JSON`, area, () => {
    try {
      return parse(area.value);
    } catch (error) {
      throw new ApiError(400, `\`${path}\` is not JSON: ${/** @type {Error} */ (error).message}`, { path });
    }
  });
}

/**
 * @param {Editor[]} parts
 * @param {(values: unknown[]) => unknown} combine
 * @returns {Editor}
 */
function group(parts, combine = (values) => values) {
  return { nodes: parts.flatMap((part) => part.nodes), read: () => combine(parts.map((part) => part.read())) };
}

/**
 * @param {Field[]} fields
 * @param {string} path Empty for the fields of the message itself.
 */
function record(fields, path) {
  const parts = fields.map(({ name, ty }) => editor(ty, path ? `${path}.${name}` : name));
  return group(parts, (values) => Object.fromEntries(fields.map(({ name }, i) => [name, values[i]])));
}

/**
 * Makes a choice of an enum's variants, followed by the fields of the chosen one.
 * @param {Enum} of
 * @param {string} path Empty for the message itself.
 * @returns {Editor}
 */
function choice({ name, variants }, path) {
  const isOption = shapeOf(name) === "Option";
  /** @type {Editor[]} What was typed for a variant is still there when it is chosen again. */
  const editors = [];
  const select = el("select", { onchange: () => slot.replaceChildren(...chosen().nodes) });
  select.append(...variants.map((variant) => el("option", null, variant.name)));

  /** @param {Named} variant */
  function editorOf({ name, fields }) {
    if (fields.length === 0) return group([], () => (isOption ? null : name));
    const inner = path && `${path}.${name}`;
    const held = fields.length === 1 && fields[0].name === "0" ? fields[0].ty : null;
    // `Some(x)` is written as x, unless x can be null too.
    const isBare = isOption && held && held !== "ActorId" && shapeOf(typeName(held)) !== "Option";
    const value = held ? editor(held, inner || name) : record(fields, inner);
    return group([value], ([value]) => (isBare ? value : { [name]: value }));
  }

  const chosen = () => (editors[select.selectedIndex] ??= editorOf(variants[select.selectedIndex]));
  const slot = el("div", { class: "variant" }, chosen().nodes);
  const { nodes, read } = labelled(path || "Message", path && name, select, () => chosen().read());
  return { nodes: [...nodes, slot], read };
}

/**
 * @param {Type} type
 * @returns {string}
 */
function typeName(type) {
  if (typeof type === "string") return type === "ActorId" ? type : type.toLowerCase();
  if ("Array" in type) return `[${typeName(type.Array[0])}; ${type.Array[1]}]`;
  return ("Enum" in type ? type.Enum : type.Struct).name;
}

/**
 * Classifies a struct or an enum by its name, like `Type::shape` in Rust. Returns nothing for a user-defined type.
 * @param {string} name
 */
function shapeOf(name) {
  return name.startsWith("(") ? "Tuple" : /^(Text|Ring|Map|Option)</.exec(name)?.[1];
}

/**
 * Makes the controls for a value of any type.
 * @param {Type} type
 * @param {string} path
 * @returns {Editor}
 */
function editor(type, path) {
  const [label, hint] = [path || "Message", typeName(type)];
  if (type === "Bool") {
    const box = el("input", { type: "checkbox" });
    return labelled(label, hint, box, () => box.checked);
  }
  if (type === "ActorId") {
    const parts = [typed(`${label}.type`, "empty: none", ""), typed(`${label}.key`, "Key", "", explicit)];
    return group(parts, ([type, key]) => (type || key ? { type, key } : null));
  }
  if (typeof type === "string") return typed(label, hint, "0", number);
  if ("Enum" in type) return type.Enum.variants.length ? choice(type.Enum, path) : asJson(label, hint, null);
  if ("Array" in type) {
    const [item, length] = type.Array;
    if (length > ITEMS_MAX) return asJson(label, hint, Array(length).fill(editor(item, label).read()));
    return group(Array.from({ length }, (_, i) => editor(item, `${label}[${i}]`)));
  }
  const [shape, { fields }] = [shapeOf(hint), type.Struct];
  if (hint === "Uuid<36>") return typed(label, "Uuid", "");
  if (shape === "Text") return typed(label, hint, "");
  // No user-defined struct has a field with this name.
  const isBuiltIn = fields[0]?.name === "0";
  if (isBuiltIn && hint === "Timestamp") return typed(label, "Timestamp, with its zone", new Date().toISOString());
  if (isBuiltIn && hint === "Duration") return typed(label, "Duration, such as 1.5s or 2h", "0s");
  if (isBuiltIn && hint === "Date") return typed(label, "Date", new Date().toISOString().slice(0, 10));
  if (isBuiltIn && hint === "Decimal") return typed(label, "Decimal, such as 12.50", "0");
  if (shape === "Ring" || shape === "Set") return asJson(label, hint, []);
  if (shape === "Map") return asJson(label, hint, hasNamedKeys(fields[1].ty) ? {} : []);
  if (shape === "Tuple") return group(fields.map(({ ty }, i) => editor(ty, `${label}[${i}]`)));
  return record(fields, path);
}

/**
 * Returns whether a map with this array of keys is an object in JSON. Otherwise it is an array of pairs.
 * @param {Type} keys
 */
function hasNamedKeys(keys) {
  const key = typeof keys !== "string" && "Array" in keys ? keys.Array[0] : keys;
  if (typeof key === "string") return key !== "ActorId";
  const shape = shapeOf(typeName(key));
  return "Struct" in key ? shape !== "Tuple" && key.Struct.fields[0]?.name === "0" : shape !== "Option";
}

/** @param {number} bytes */
function randomHex(bytes) {
  return Array.from(crypto.getRandomValues(new Uint8Array(bytes)), (n) => n.toString(16).padStart(2, "0")).join("");
}

/**
 * Makes the form that asks or tells one actor.
 * @param {Type} messages
 * @param {() => import("./keys.js").Location} locate
 * @param {() => void} sent Is called after each message that may have reached the actor.
 */
export function messageForm(messages, locate, sent) {
  const message = editor(messages, "");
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

  return el("form", { class: "stack", "aria-label": "Send a message", onsubmit }, fields, buttons, outcome);
}

/**
 * Marks and focuses the control whose value is wrong.
 * @param {HTMLElement} fields
 * @param {string | null | undefined} path Where the error is. The node begins it with the message's name.
 */
function mark(fields, path) {
  const labels = path ? [path, path.replace(/^\w+\./, "")] : [];
  for (const control of /** @type {NodeListOf<HTMLElement>} */ (fields.querySelectorAll("[aria-label]"))) {
    control.ariaInvalid = labels.includes(String(control.ariaLabel)) ? "true" : null;
    if (control.ariaInvalid) control.focus();
  }
}
