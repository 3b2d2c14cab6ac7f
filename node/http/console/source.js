// The text of a revision with line numbers, and the difference between two revisions.

import { commonLines } from "./diff.js";
import { el, fill } from "./dom.js";
import { plural } from "./format.js";

/**
 * The answer of `/console/program/N`. `source` is Rust, and is a translation if there is `python`. `excerpts` has
 * the lines of Python that run.
 * @typedef {{file: string, source: string, python: SourceFile[] | null, excerpts: SourceFile[]}} Source
 * @typedef {{file: string, is_whole: boolean, lines: Line[]}} SourceFile
 * @typedef {[number, string]} Line
 * @typedef {{older?: Line, newer?: Line}} Row A line of a difference. An unchanged one has both sides.
 */

/** How many unchanged lines are shown before and after a change. */
const CONTEXT_LINES = 3;
const NUMBER_DIGITS = 5;
const SIGNS = { ins: "+", del: "−", span: " " };
const EXCERPT = "The cluster stores only the lines of this file that run, without their indentation.";

/**
 * Shows a revision in the language that it was written in.
 * @param {Source} source
 */
export function sourceText(source) {
  if (!source.python) return [listing(rustFile(source))];
  return [...source.python.map(listing), translation(source)];
}

/**
 * @param {Source} source
 * @returns {SourceFile}
 */
function rustFile({ file, source, python }) {
  const texts = source.replace(/\r?\n$/, "").split(/\r?\n/);
  const name = python ? `The translation of ${file}` : file;
  return { file: name, is_whole: true, lines: texts.map((text, i) => [i + 1, text]) };
}

/** @param {SourceFile} file */
function listing({ file, is_whole, lines }) {
  const rows = lines.map(([number, text]) => el("span", { "data-number": number }, `${text}\n`));
  return figure(file, !is_whole && EXCERPT, el("pre", { class: "listing" }, rows));
}

/**
 * @param {string} name
 * @param {string | false} note
 * @param {HTMLElement} content
 */
function figure(name, note, content) {
  const caption = el("figcaption", null, el("h3", null, el("bdi", null, name)), note && el("small", null, note));
  return el("figure", { class: "source" }, caption, content);
}

/** @param {Source} source */
function translation(source) {
  const content = el("div");
  const ontoggle = () => content.hasChildNodes() || fill(content, listing(rustFile(source)));
  return el("details", { ontoggle }, el("summary", null, "Show the translation to Rust"), content);
}

/**
 * Shows the lines that differ between two revisions: in Python if both have it, and otherwise in Rust.
 * @param {Source} older
 * @param {Source} newer
 */
export function difference(older, newer) {
  // Beside an excerpt, the other lines of a whole file would look like a change.
  const isMixed = older.python?.[0].is_whole !== newer.python?.[0].is_whole;
  const [from, to] = [older, newer].map(({ python, excerpts }) => python && (isMixed ? excerpts : python));
  const pairs = from?.length && to?.length ? pairFiles(from, to) : [[rustFile(older), rustFile(newer)]];
  const figures = pairs.map(([before, after]) => fileDifference(before, after)).filter(Boolean);
  if (figures.length > 0) return figures;
  const isSame = older.source === newer.source;
  const text = isSame
    ? "The revisions have the same text."
    : "No line differs, but the stored texts are not identical.";
  return [el("p", { class: "empty" }, text)];
}

/**
 * Pairs files by name. A file that only one revision has is paired with an empty one.
 * @param {SourceFile[]} older
 * @param {SourceFile[]} newer
 */
function pairFiles(older, newer) {
  /** @type {(files: SourceFile[], name: string) => SourceFile | undefined} */
  const find = (files, name) => files.find(({ file }) => file === name);
  // The first file is the deployed one, which may have been renamed.
  const isRenamed = !find(newer, older[0].file) && !find(older, newer[0].file);
  const rest = [older, newer].flatMap((files) => files.slice(isRenamed ? 1 : 0));
  const named = [...new Set(rest.map(({ file }) => file))].map((file) =>
    [older, newer].map((files) => find(files, file) ?? { file, is_whole: true, lines: [] }),
  );
  return isRenamed ? [[older[0], newer[0]], ...named] : named;
}

/**
 * @param {SourceFile} older
 * @param {SourceFile} newer
 */
function fileDifference(older, newer) {
  const isWhole = older.is_whole && newer.is_whole;
  const rows = align(older.lines, newer.lines, isWhole ? ([, text]) => text : ([, text]) => text.trim());
  const added = rows.filter((row) => !row.older).length;
  const removed = rows.filter((row) => !row.newer).length;
  if (added + removed === 0) return null;
  const name = older.file === newer.file ? newer.file : `${older.file} → ${newer.file}`;
  const counts = `${plural(added, "line")} added, ${plural(removed, "line")} removed.`;
  return figure(name, isWhole ? counts : `${counts} ${EXCERPT}`, el("pre", { class: "listing diff" }, hunks(rows)));
}

/**
 * @param {Line[]} older
 * @param {Line[]} newer
 * @param {(line: Line) => string} compared
 */
function align(older, newer, compared) {
  /** @type {Row[]} */
  const rows = [];
  let x = 0;
  let y = 0;
  for (const [nextX, nextY] of [
    ...commonLines(older.map(compared), newer.map(compared)),
    [older.length, newer.length],
  ]) {
    while (x < nextX) rows.push({ older: older[x++] });
    while (y < nextY) rows.push({ newer: newer[y++] });
    if (x < older.length) rows.push({ older: older[x++], newer: newer[y++] });
  }
  return rows;
}

/**
 * Shows the changed rows with their context, and one mark for each run of other rows.
 * @param {Row[]} rows
 */
function hunks(rows) {
  const isShown = rows.map((_, i) =>
    rows.slice(Math.max(0, i - CONTEXT_LINES), i + CONTEXT_LINES + 1).some(({ older, newer }) => !older || !newer),
  );
  return rows.map((row, i) => {
    if (isShown[i]) return diffLine(row);
    return (i === 0 || isShown[i - 1]) && el("span", { class: "muted" }, "⋯\n");
  });
}

/** @param {Row} row */
function diffLine({ older, newer }) {
  const tag = !older ? "ins" : !newer ? "del" : "span";
  const numbers = [older, newer].map((line) => String(line?.[0] ?? "").padStart(NUMBER_DIGITS));
  return el(tag, { "data-number": `${numbers.join(" ")} ${SIGNS[tag]}` }, `${(newer ?? older)?.[1]}\n`);
}
