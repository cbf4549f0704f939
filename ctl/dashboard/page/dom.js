// Builds and updates elements. Data only ever becomes text nodes and attribute values.

/** @typedef {Record<string, string | number | boolean | undefined>} Attributes */

/** @type {(children: Child[]) => Node[]} */
const toNodes = (children) =>
  children.flatMap((child) => {
    if (Array.isArray(child)) return toNodes(child);
    if (!child) return [];
    return [typeof child === "string" ? document.createTextNode(child) : child];
  });

/** @type {<T extends Element>(element: T, attributes: Attributes, children: Child[]) => T} */
const fill = (element, attributes, children) => {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...toNodes(children));
  return element;
};

/** @type {<K extends keyof HTMLElementTagNameMap>(tag: K, attributes?: Attributes, ...children: Child[]) => HTMLElementTagNameMap[K]} */
export const h = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes?: Attributes, ...children: Child[]) => SVGElement} */
export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** Whether the layout for phones in narrow.css applies. */
export const isNarrow = () => matchMedia("(width < 700px)").matches;

/** An element of index.html. @param {string} selector */
export const find = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

/**
 * Replaces the content of `parent`, reusing its elements so that focus and selected text survive a live update.
 * Elements are paired by `data-key`, or else by position. Listen for events on `parent`, not on `children`.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function patch(parent, ...children) {
  const focused = document.activeElement;
  patchChildren(parent, toNodes(children));
  // Moving an element takes its focus.
  if (focused instanceof HTMLElement && focused.isConnected && focused !== document.activeElement) {
    focused.focus({ preventScroll: true });
  }
}

/** @type {(node: Node, index: number) => string} */
const identity = (node, index) => `${node.nodeName} ${(node instanceof Element && node.getAttribute("data-key")) || index}`;

/** @type {(parent: Element, wanted: Node[]) => void} */
function patchChildren(parent, wanted) {
  const old = new Map([...parent.childNodes].map((node, index) => [identity(node, index), node]));
  const next = wanted.map((node, index) => {
    const key = identity(node, index);
    const reused = old.get(key);
    old.delete(key);
    if (reused) patchNode(reused, node);
    return reused ?? node;
  });
  const kept = new Set(next);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let position = parent.firstChild;
  for (const node of next) {
    if (node === position) position = position.nextSibling;
    else parent.insertBefore(node, position);
  }
}

/** @type {(node: Node, wanted: Node) => void} */
function patchNode(node, wanted) {
  if (node === wanted || node.isEqualNode(wanted)) return;
  if (node instanceof Element && wanted instanceof Element) {
    for (const name of node.getAttributeNames()) if (!wanted.hasAttribute(name)) node.removeAttribute(name);
    for (const { name, value } of wanted.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    patchChildren(node, [...wanted.childNodes]);
  } else {
    node.nodeValue = wanted.nodeValue;
  }
}
