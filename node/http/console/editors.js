// The controls in which a value of any type is typed. The gateway validates the values.

import { ApiError } from "./api.js";
import { el } from "./dom.js";
import { inline } from "./format.js";
import { parse } from "./json.js";
import { explicit } from "./keys.js";
import { bareSome, fieldsOf, hasNamedKeys, heldBy, itemsOf, shapeOf, typeName, variantsOf } from "./types.js";

/** @typedef {import("./types.js").Type} Type */
/** @typedef {{nodes: HTMLElement[], read: () => unknown}} Editor The controls for one value. */
/**
 * @typedef {object} Slot The place of a value in a message.
 * @property {string} path Written as in the node's errors. Empty for the message itself.
 * @property {import("./types.js").Language} language
 * @property {any} [preset] The default, in JSON.
 * @property {boolean} [isInArray] An array has too many items to type each, so they start as zero.
 */

/** A longer array is typed as JSON. */
const ITEMS_MAX = 16;
const JSON_NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i;
const TEXT = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

/** @type {Record<string, {advice?: string, zero?: string, now?: () => string}>} The types that JSON writes as text. */
const WRITTEN_AS_TEXT = {
  Uuid: { zero: "00000000-0000-0000-0000-000000000000" },
  Decimal: { advice: "such as 12.50", zero: "0" },
  Duration: { advice: "such as 1.5s or 2h", zero: "0s" },
  Timestamp: { advice: "with its zone", now: () => new Date().toISOString() },
  Date: { now: () => new Date().toISOString().slice(0, 10) },
};

/**
 * Makes the controls for a value.
 * @param {Type} type
 * @param {Slot} slot
 * @returns {Editor}
 */
export function editor(type, slot) {
  const shape = shapeOf(type);
  const hint = typeName(type, slot.language);
  if (shape === "Bool") return checkbox(slot, hint);
  if (shape === "ActorId") return actorId(slot);
  if (typeof type === "string") return required(slot, hint, slot.isInArray ? "0" : "", number);
  if (shape === "Text") return text(slot, hint);
  if (shape in WRITTEN_AS_TEXT) {
    const { advice, zero, now } = WRITTEN_AS_TEXT[shape];
    return required(slot, advice ? `${hint}, ${advice}` : hint, now?.() ?? (slot.isInArray ? zero : ""), String);
  }
  if ("Enum" in type) return variantsOf(type).length ? choice(type, slot) : asJson(slot, hint, null);
  if (shape === "Array") return array(type, slot);
  if (shape === "Ring" || shape === "Set") return asJson(slot, hint, []);
  if (shape === "Map") return asJson(slot, hint, hasNamedKeys(type) ? {} : []);
  if (shape === "Tuple") return group(fieldsOf(type).map(({ ty }, i) => editor(ty, itemSlot(slot, i))));
  return record(fieldsOf(type), slot);
}

/** @param {Slot} slot */
function labelOf({ path }) {
  return path || "Message";
}

/**
 * @param {Slot} slot
 * @param {number} index
 * @returns {Slot}
 */
function itemSlot(slot, index) {
  return { ...slot, path: `${labelOf(slot)}[${index}]`, preset: slot.preset?.[index] };
}

/**
 * Makes the editor of one control.
 * @param {Slot} slot
 * @param {string} hint
 * @param {HTMLElement} control
 * @param {() => unknown} read
 * @returns {Editor}
 */
function labelled(slot, hint, control, read) {
  control.ariaLabel = labelOf(slot);
  return { nodes: [el("label", null, el("span", null, labelOf(slot), " ", el("i", null, hint)), control)], read };
}

/**
 * @param {Slot} slot
 * @param {string} hint
 */
function checkbox(slot, hint) {
  const box = el("input", { type: "checkbox", checked: slot.preset });
  return labelled(slot, hint, box, () => box.checked);
}

/**
 * Makes the editor of a text, which may be empty.
 * @param {Slot} slot
 * @param {string} hint
 */
function text(slot, hint) {
  const value = String(slot.preset ?? "");
  // An `<input>` removes line breaks.
  const input = value.includes("\n") ? el("textarea", TEXT, value) : el("input", { ...TEXT, value });
  return labelled(slot, hint, input, () => input.value);
}

/**
 * Makes the editor of a value that cannot be empty. An empty control stands for the default, and is refused without one.
 * @param {Slot} slot
 * @param {string} hint
 * @param {string | undefined} start The first text, unless there is a default.
 * @param {(text: string) => unknown} convert
 */
function required(slot, hint, start, convert) {
  const input = el("input", { ...TEXT, value: slot.preset ?? start, placeholder: slot.preset });
  return labelled(slot, hint, input, () => {
    if (input.value.trim()) return convert(input.value.trim());
    if (slot.preset !== undefined) return slot.preset;
    throw new ApiError(400, `\`${labelOf(slot)}\` needs a value, because it has no default.`, { path: labelOf(slot) });
  });
}

/**
 * Keeps every digit of a number. Other text stays text: `NaN` is a float, and the node explains the rest.
 * @param {string} text
 */
function number(text) {
  return JSON_NUMBER.test(text) ? /** @type {any} */ (JSON).rawJSON(text) : text;
}

/**
 * @param {Slot} slot
 * @param {string} hint
 * @param {unknown} start The first value, unless there is a default.
 */
function asJson(slot, hint, start) {
  const area = el("textarea", { rows: 2, spellcheck: "false" }, inline(slot.preset ?? start));
  const path = labelOf(slot);
  return labelled(slot, `${hint}, as JSON`, area, () => {
    try {
      return parse(area.value);
    } catch (error) {
      throw new ApiError(400, `\`${path}\` is not JSON: ${/** @type {Error} */ (error).message}`, { path });
    }
  });
}

/**
 * @param {Editor[]} parts
 * @param {(values: any[]) => unknown} combine
 * @returns {Editor}
 */
function group(parts, combine = (values) => values) {
  return { nodes: parts.flatMap((part) => part.nodes), read: () => combine(parts.map((part) => part.read())) };
}

/** @param {Slot} slot */
function actorId(slot) {
  /** @type {(name: string, hint: string) => Editor} */
  const part = (name, hint) => text({ ...slot, path: `${labelOf(slot)}.${name}`, preset: slot.preset?.[name] }, hint);
  const parts = [part("type", "empty: none"), part("key", "Key")];
  return group(parts, ([type, key]) => (type || key ? { type, key: explicit(key) } : null));
}

/**
 * @param {Type} type
 * @param {Slot} slot
 */
function array(type, slot) {
  const { items, capacity: length } = itemsOf(type);
  /** @param {number} index */
  const item = (index) => editor(items[0], { ...itemSlot(slot, index), isInArray: true });
  if (length > ITEMS_MAX) return asJson(slot, typeName(type, slot.language), Array(length).fill(item(0).read()));
  return group(Array.from({ length }, (_, index) => item(index)));
}

/**
 * @param {import("./types.js").Field[]} fields
 * @param {Slot} slot
 */
function record(fields, slot) {
  const parts = fields.map(({ name, ty, default_value }) => {
    // The default of the whole value overrides those of its fields.
    const preset = slot.preset instanceof Object ? slot.preset[name] : default_value;
    return editor(ty, { ...slot, path: slot.path ? `${slot.path}.${name}` : name, preset });
  });
  return group(parts, (values) => Object.fromEntries(fields.map(({ name }, i) => [name, values[i]])));
}

/**
 * Makes a choice of an enum's variants, followed by the fields of the chosen one.
 * @param {Type} type
 * @param {Slot} slot
 * @returns {Editor}
 */
function choice(type, slot) {
  const variants = variantsOf(type);
  const [presetName, preset] = variantIn(type, slot.preset);
  /** @type {Editor[]} What was typed for a variant is still there when it is chosen again. */
  const editors = [];
  const options = variants.map(({ name }) => {
    const title = isPythonSome(type, name, slot) ? "a value" : name;
    return el("option", { value: name, selected: name === presetName }, title);
  });
  const select = el("select", { onchange: () => fields.replaceChildren(...chosen().nodes) }, options);

  function chosen() {
    const variant = variants[select.selectedIndex];
    const inner = { ...slot, preset: variant.name === presetName ? preset : undefined };
    return (editors[select.selectedIndex] ??= variantEditor(type, variant, inner));
  }

  const fields = el("div", { class: "variant" }, chosen().nodes);
  const { nodes, read } = labelled(slot, slot.path && typeName(type, slot.language), select, () => chosen().read());
  return { nodes: [...nodes, fields], read };
}

/**
 * Returns whether a variant is the `Some` of an `X | None`, for which Python has no name.
 * @param {Type} type
 * @param {string} name
 * @param {Slot} slot
 */
function isPythonSome(type, name, { language }) {
  return language === "python" && shapeOf(type) === "Option" && name === "Some";
}

/**
 * Splits the JSON of an enum into the variant's name and its content.
 * @param {Type} type
 * @param {any} value
 * @returns {[string?, any?]}
 */
function variantIn(type, value) {
  if (value === undefined || value === null) return [];
  if (bareSome(type)) return ["Some", value];
  return typeof value === "string" ? [value] : Object.entries(value)[0];
}

/**
 * @param {Type} type
 * @param {import("./types.js").Named} variant
 * @param {Slot} slot The enum's slot, with the default of this variant's content.
 */
function variantEditor(type, variant, slot) {
  const { name, fields } = variant;
  if (fields.length === 0) return group([], () => (shapeOf(type) === "Option" ? null : name));
  const path = isPythonSome(type, name, slot) ? slot.path : slot.path && `${slot.path}.${name}`;
  const held = heldBy(variant);
  const content = held ? editor(held, { ...slot, path: path || name }) : record(fields, { ...slot, path });
  return group([content], ([value]) => (bareSome(type) ? value : { [name]: value }));
}
