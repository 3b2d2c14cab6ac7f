// Numbers, times and values as text. A figure that is not known (null or undefined) is shown as a dash.

/** @typedef {number | bigint | null | undefined} Figure */

const UNKNOWN = "–";
const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

/**
 * Formats a count or a rate: `4,096`, `0.25`.
 * @param {Figure} value
 */
export function count(value) {
  if (value === null || value === undefined) return UNKNOWN;
  return (value < 10 && value > -10 ? short : whole).format(value);
}

/**
 * Formats a count with its noun: `1 node`, `3 nodes`.
 * @param {Figure} value
 * @param {string} one
 */
export function plural(value, one, many = `${one}s`) {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/**
 * Formats a value in the largest unit that it fills.
 * @param {Figure} value
 * @param {[string, number][]} units Names and sizes, the smallest first.
 */
function scaled(value, units) {
  if (value === null || value === undefined) return UNKNOWN;
  const [name, size] = units.filter(([, size]) => Math.abs(Number(value)) >= size).pop() ?? units[0];
  return `${short.format(Number(value) / size)} ${name}`;
}

/**
 * Formats a size: `1.5 MiB`.
 * @param {Figure} value
 */
export function bytes(value) {
  return scaled(value, [
    ["B", 1],
    ["KiB", 2 ** 10],
    ["MiB", 2 ** 20],
    ["GiB", 2 ** 30],
    ["TiB", 2 ** 40],
  ]);
}

/**
 * Formats microseconds: `250 µs`, `3.1 s`, `4 min 40 s`.
 * @param {Figure} us
 */
export function duration(us) {
  const s = Math.floor(Number(us ?? 0) / 1e6);
  if (s >= 86400) return `${Math.floor(s / 86400)} d ${Math.floor(s / 3600) % 24} h`;
  if (s >= 3600) return `${Math.floor(s / 3600)} h ${Math.floor(s / 60) % 60} min`;
  if (s >= 60) return `${Math.floor(s / 60)} min ${s % 60} s`;
  return scaled(us, [
    ["µs", 1],
    ["ms", 1e3],
    ["s", 1e6],
  ]);
}

/**
 * Formats microseconds since 1970 as local time with its zone, and with the date unless it is today.
 * @param {Figure} atUs
 */
export function time(atUs) {
  if (atUs === null || atUs === undefined) return UNKNOWN;
  const at = new Date(Number(atUs) / 1000);
  const clock = at.toLocaleTimeString("en-GB", { timeStyle: "long" });
  if (at.toDateString() === new Date().toDateString()) return clock;
  return `${at.toLocaleDateString("en-GB", { dateStyle: "medium" })}, ${clock}`;
}

/**
 * Writes a value as JSON, with every digit of a BigInt.
 * @param {unknown} value
 * @param {number} [indent]
 * @returns {string}
 */
export function json(value, indent) {
  const raw = /** @type {any} */ (JSON).rawJSON;
  return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? raw(String(part)) : part), indent);
}

/**
 * Writes a value as JSON in one line, which can wrap between its items.
 * @param {unknown} value
 * @returns {string | undefined}
 */
export function inline(value) {
  return json(value, 1)?.replace(/,\n */g, ", ").replace(/\n */g, "");
}
