// Finds the lines that two texts have in common, with the algorithm of E. W. Myers, "An O(ND) Difference Algorithm and
// Its Variations" (1986).

/** @typedef {{x: number, y: number, length: number, previous: Run | null}} Run Equal lines, from `x` and `y` on. */
/** @typedef {{x: number, y: number, last: Run | null}} Path It has passed `x` old lines and `y` new ones. */

/**
 * The search takes time in the square of its edits. After this many, it continues with its best path alone, so a large
 * difference may be longer than necessary.
 */
const EDITS_MAX = 400;

/**
 * Returns the indexes of the unchanged lines in both texts, in ascending order.
 * @param {string[]} older
 * @param {string[]} newer
 * @returns {[number, number][]}
 */
export function commonLines(older, newer) {
  const a = candidates(older, newer);
  const b = candidates(newer, older);
  /** @type {Path} */
  let path = { x: 0, y: 0, last: null };
  while (path.x < a.texts.length && path.y < b.texts.length) path = search(a.texts, b.texts, path);
  /** @type {[number, number][]} */
  const pairs = [];
  for (let run = path.last; run; run = run.previous) {
    for (let i = run.length - 1; i >= 0; i--) pairs.push([a.indexes[run.x + i], b.indexes[run.y + i]]);
  }
  return pairs.reverse();
}

/**
 * Selects the lines that also occur in the other text. No other line can match, so the search need not pass it.
 * @param {string[]} lines
 * @param {string[]} other
 */
function candidates(lines, other) {
  const known = new Set(other);
  const indexes = [...lines.keys()].filter((index) => known.has(lines[index]));
  return { indexes, texts: indexes.map((index) => lines[index]) };
}

/**
 * Returns the shortest path from `start` to the end of both texts, or else the one that comes closest.
 * @param {string[]} a
 * @param {string[]} b
 * @param {Path} start
 */
function search(a, b, start) {
  /** @param {Path} path */
  const left = ({ x, y }) => Math.max(0, a.length - x) + Math.max(0, b.length - y);
  /** The furthest path for each number of removed lines. */
  let paths = [skipEqual(a, b, start)];
  while (paths.length <= EDITS_MAX && paths.every((path) => left(path) > 0)) {
    paths = [...paths, undefined].map((adding, i) => skipEqual(a, b, edit(paths[i - 1], adding)));
  }
  return paths.reduce((best, path) => (left(path) < left(best) ? path : best));
}

/**
 * Extends one path by a removed line or the other by an added one, whichever leads further.
 * @param {Path | undefined} removing
 * @param {Path | undefined} adding At least one of the two exists.
 * @returns {Path}
 */
function edit(removing, adding) {
  if (removing && (!adding || removing.x >= adding.x)) return { x: removing.x + 1, y: removing.y, last: removing.last };
  const { x, y, last } = /** @type {Path} */ (adding);
  return { x, y: y + 1, last };
}

/**
 * @param {string[]} a
 * @param {string[]} b
 * @param {Path} path
 * @returns {Path}
 */
function skipEqual(a, b, path) {
  const { x, y, last } = path;
  let length = 0;
  while (x + length < a.length && a[x + length] === b[y + length]) length++;
  return length ? { x: x + length, y: y + length, last: { x, y, length, previous: last } } : path;
}
