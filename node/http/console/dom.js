// Builds and refreshes elements. A string always becomes text, never markup.

/** @typedef {Node | string | number | bigint | boolean | null | undefined} Leaf Booleans and null are left out. */
/** @typedef {Leaf | readonly Leaf[] | readonly (Leaf | readonly Leaf[])[]} Child */
/**
 * `onclick` and the like take a function, and `style` an object of CSS properties. `true` sets an empty attribute;
 * `false` and null set none.
 * @typedef {Record<string, unknown> | null} Attributes
 */

/** @type {WeakMap<Node, string[]>} The names of each element's event handlers, for `update`. */
const handlers = new WeakMap();

/** @param {Child[]} children */
function nodes(children) {
  return /** @type {Leaf[]} */ (children.flat(3))
    .filter((child) => child !== null && child !== undefined && typeof child !== "boolean")
    .map((child) => (child instanceof Node ? child : new Text(String(child))));
}

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) {
      Reflect.set(element, name, value);
      handlers.set(element, [...(handlers.get(element) ?? []), name]);
    } else if (name === "style") {
      for (const [property, setting] of Object.entries(value)) element.style.setProperty(property, setting);
    } else {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  element.append(...nodes(children));
  return element;
}

/**
 * Makes an HTML element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function el(tag, attributes = null, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/**
 * Makes an SVG element.
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes = null, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Gives `old` the attributes, handlers and content of `fresh`, which has the same tag. Existing nodes are reused where
 * possible, which preserves focus, selection, scroll position, typed input and open `<details>`. A handler must
 * therefore use `event.currentTarget`: the element that it was created with may never reach the page.
 * @param {Node} old
 * @param {Node} fresh
 */
export function update(old, fresh) {
  if (!(old instanceof HTMLElement || old instanceof SVGElement) || !(fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    // The Content-Security-Policy refuses the attribute `style`, but not the property.
    else if (name === "style") old.style.cssText = value;
    else old.setAttribute(name, value);
    // A checkbox that was clicked no longer follows its attribute.
    if (name === "checked") Reflect.set(old, name, value !== null);
  }
  const names = handlers.get(fresh) ?? [];
  for (const name of [...(handlers.get(old) ?? []), ...names]) Reflect.set(old, name, Reflect.get(fresh, name));
  handlers.set(old, names);
  fill(old, [...fresh.childNodes]);
}

/**
 * Makes `children` the content of `parent`, as `update` does. Nodes are matched by tag and `data-key`, then in order.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function fill(parent, ...children) {
  /** @param {Node} node */
  const identity = (node) => `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-key") : ""}`;
  /** @type {Map<string, ChildNode[]>} */
  const spare = new Map();
  for (const node of parent.childNodes) {
    if (!spare.get(identity(node))?.push(node)) spare.set(identity(node), [node]);
  }
  const wanted = nodes(children).map((fresh) => {
    const old = spare.get(identity(fresh))?.shift();
    if (old && old !== fresh) update(old, fresh);
    return old ?? fresh;
  });
  for (const node of [...spare.values()].flat()) node.remove();
  const focused = document.activeElement;
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
  // An element that is moved loses the focus.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * @template Row
 * @typedef {{title: Child, cell: (row: Row) => Child, numeric?: boolean}} Column
 */

/**
 * Makes a table that scrolls sideways on a narrow screen.
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {{caption: string, key?: (row: Row) => unknown, empty?: string}} options `caption` is the accessible name,
 *   `key` identifies a row across updates, and `empty` is shown in place of a table without rows.
 */
export function table(columns, rows, { caption, key, empty }) {
  if (empty && rows.length === 0) return el("p", { class: "empty" }, empty);
  const align = columns.map((column) => (column.numeric ? "number" : null));
  const head = columns.map((column, i) => el("th", { scope: "col", class: align[i] }, column.title));
  const body = rows.map((row) =>
    el(
      "tr",
      { "data-key": key?.(row) },
      columns.map((column, i) => el("td", { class: align[i] }, column.cell(row))),
    ),
  );
  const label = el("caption", { class: "unseen" }, caption);
  const content = el("table", null, label, el("thead", null, el("tr", null, head)), el("tbody", null, body));
  return el("div", { class: "scroll", tabindex: 0 }, content);
}

/**
 * Makes a card with a heading, which is also its accessible name, and a sentence that explains it.
 * @param {string} title
 * @param {Child} about
 * @param {Child[]} children
 */
export function section(title, about, ...children) {
  const heading = [el("h2", null, title), about ? el("p", { class: "about" }, about) : null];
  return el("section", { class: "card", "aria-label": title, "data-key": title }, heading, ...children);
}

/**
 * Converts a sentence from the server into nodes. Text in backticks becomes code.
 * @param {string} text
 */
export function prose(text) {
  return text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? el("code", null, part) : part));
}

/**
 * Shows an error.
 * @param {unknown} error
 */
export function failure(error) {
  const text = error instanceof Error ? error.message : String(error);
  return el("p", { class: "notice error", role: "alert" }, prose(text));
}
