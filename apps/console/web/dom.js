// Builds and updates elements. Strings always become text, never markup.

/** @typedef {Node | string | number | null | undefined | false} Leaf */
/** @typedef {Leaf | readonly (Leaf | readonly Leaf[])[]} Child */
/** @typedef {string | number | boolean | null | undefined | ((event: never) => unknown)} Attribute */
/** @typedef {Record<string, Attribute> | null} Attributes */

/** The event handlers of each element, which `patch` copies. @type {WeakMap<Element, object>} */
const handlers = new WeakMap();

/** The text that each field had when its form was last submitted. @type {WeakMap<Element, string>} */
export const submittedTexts = new WeakMap();

/**
 * The fields below `parent` into which text can be typed.
 * @param {ParentNode} parent
 * @returns {(HTMLInputElement | HTMLTextAreaElement)[]}
 */
export function textFields(parent) {
  // The value of a checkbox is "on", which differs from its empty default.
  const inputs = [...parent.querySelectorAll("input")].filter(({ type }) => type !== "checkbox");
  return [...inputs, ...parent.querySelectorAll("textarea")];
}

/**
 * Creates an HTML element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {Child[]} children
 */
export function h(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * @template {Element} Filled
 * @param {Filled} element
 * @param {Attributes | undefined} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  /** @type {Record<string, unknown>} */
  const events = {};
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") events[name] = value;
    else if (value === true) element.setAttribute(name, "");
    else if (isShown(value)) element.setAttribute(name, String(value));
  }
  handlers.set(Object.assign(element, events), events);
  element.append(...toNodes(children));
  return element;
}

/** @param {unknown} value */
function isShown(value) {
  return value !== null && value !== undefined && value !== false;
}

/** @param {Child[]} children */
function toNodes(children) {
  const leaves = children.flat(2).filter(isShown);
  return leaves.map((leaf) => (leaf instanceof Node ? leaf : new Text(String(leaf))));
}

/**
 * Makes the contents of `parent` look like `children`. Existing elements are kept where possible, so
 * that focus, selection, scrolling and typed text survive. Elements whose `data-key` differs are
 * replaced.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function patch(parent, ...children) {
  const wanted = toNodes(children);
  const existing = [...parent.childNodes];
  wanted.forEach((node, index) => {
    const old = existing[index];
    if (!old) parent.append(node);
    else if (old instanceof Text && node instanceof Text) patchText(old, node.data);
    else if (old instanceof Element && node instanceof Element && isSame(old, node)) morph(old, node);
    else old.replaceWith(node);
  });
  for (const extra of existing.slice(wanted.length)) extra.remove();
}

/** @param {Element} old @param {Element} next */
function isSame(old, next) {
  return old.tagName === next.tagName && old.getAttribute("data-key") === next.getAttribute("data-key");
}

/** @param {Text} old @param {string} text */
function patchText(old, text) {
  if (old.data === text) return;
  if (text.startsWith(old.data)) old.appendData(text.slice(old.length));
  else old.data = text;
}

/** @param {HTMLInputElement | HTMLTextAreaElement} field @param {string} text what the page now gives it */
function patchField(field, text) {
  if (field.defaultValue === text) return;
  // A page that shows the submitted text only confirms it, and the user may have typed on since.
  if (submittedTexts.get(field) !== text) field.value = text;
  submittedTexts.delete(field);
}

/** @param {Element} old @param {Element} next */
function morph(old, next) {
  if (old instanceof HTMLTextAreaElement && next instanceof HTMLTextAreaElement) patchField(old, next.defaultValue);
  if (old instanceof HTMLInputElement && next instanceof HTMLInputElement) {
    patchField(old, next.defaultValue);
    if (old.defaultChecked !== next.defaultChecked) old.checked = next.checked;
  }
  for (const name of old.getAttributeNames()) {
    // A running action owns `aria-busy`.
    if (!next.hasAttribute(name) && name !== "aria-busy") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const events = handlers.get(next) ?? {};
  for (const name of Object.keys(handlers.get(old) ?? {})) Object.assign(old, { [name]: null });
  handlers.set(Object.assign(old, events), events);
  patch(old, [...next.childNodes]);
}
