// Building and updating DOM nodes. A string always becomes a text node, never markup.

/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: Event) => unknown)>} Attributes */

/** Control characters other than white space, and those that reorder text. */
const INVISIBLE = /(?![\t\n\r])[\p{Cc}\p{Bidi_Control}]/gu;

/** @param {Child[]} children
 * @returns {Node[]} */
function nodes(children) {
  return children.flatMap((child) => {
    if (!child) return [];
    if (Array.isArray(child)) return nodes(child);
    if (child instanceof Node) return [child];
    return [new Text(child.replace(INVISIBLE, (found) => `\\u{${found.charCodeAt(0).toString(16)}}`))];
  });
}

/** @template {Element} E
 * @param {E} element
 * @param {Attributes | string} attributes
 * @param {Child[]} children */
function build(element, attributes, children) {
  element.append(...nodes(children));
  const all = typeof attributes === "string" ? { class: attributes || null } : attributes;
  for (const [name, value] of Object.entries(all)) {
    if (value === false || value == null) continue;
    if (typeof value === "function" || name === "value") Reflect.set(element, name, value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  return element;
}

/** Creates an HTML element. A string in place of the attributes is its class.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes | string} attributes
 * @param {Child[]} children */
export function h(tag, attributes = "", ...children) {
  return build(document.createElement(tag), attributes, children);
}

/** @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes | string} attributes
 * @param {Child[]} children */
export function svg(tag, attributes, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** Replaces the children of an element.
 * @param {Element} parent
 * @param {Child[]} children */
export function fill(parent, ...children) {
  parent.replaceChildren(...nodes(children));
}

/** @param {Node} node */
function isSelected(node) {
  const selection = getSelection();
  return selection?.type === "Range" && selection.containsNode(node, true);
}

/** Returns whether the user has focused, selected or is about to click something in an element.
 * @param {Element} element */
export const isInUse = (element) => isSelected(element) || element.querySelector("a:hover, :focus") !== null;

/** Wraps rows that newer ones push out. `patch` leaves them alone while they are in use, unless the key changes.
 * @param {string} key
 * @param {Child} rows */
export const rolling = (key, rows) => h("div", { class: "rolling", "data-key": key }, rows);

/** Like `fill`, but reuses nodes, so that focus, selection and scroll positions survive. Nodes match by tag and
 * `data-key`, or else by tag and class. The children may have click handlers, but no form fields.
 * @param {Element} parent
 * @param {Child[]} children */
export function patch(parent, ...children) {
  const unused = Map.groupBy(parent.childNodes, identity);
  const wanted = nodes(children).map((node) => {
    const old = unused.get(identity(node))?.shift();
    if (old) update(old, node);
    return old ?? node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  wanted.forEach((node, index) => {
    const occupant = parent.childNodes[index] ?? null;
    if (occupant !== node) parent.insertBefore(node, occupant);
  });
}

/** @param {Node} node */
function identity(node) {
  return node instanceof Element
    ? `${node.tagName} ${node.getAttribute("data-key") ?? node.getAttribute("class")}`
    : "";
}

/** @param {Node} old
 * @param {Node} next */
function update(old, next) {
  if (!(old instanceof Element && next instanceof Element)) {
    if (old.nodeValue !== next.nodeValue && !isSelected(old)) old.nodeValue = next.nodeValue;
    return;
  }
  if (old.matches(".rolling") && isInUse(old)) return;
  for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes)
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (old instanceof HTMLElement && next instanceof HTMLElement) old.onclick = next.onclick;
  patch(old, [...next.childNodes]);
}

/** Tells the enclosing form that its value was changed by other means than typing.
 * @param {Element} element */
export function edited(element) {
  element.dispatchEvent(new Event("input", { bubbles: true }));
}
