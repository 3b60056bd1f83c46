// Builds elements, and updates the page in place. Every string becomes a text node or an attribute, never markup.

/** @typedef {Node | string | number | false | null | undefined | Child[]} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => unknown)>} Attributes */

const SVG_TAGS = new Set(["svg", "path"]);
const HANDLERS = /** @type {const} */ (["onclick", "oninput", "onchange", "onsubmit"]);
/** Browsers obey direction controls even in text nodes, so that a name could show as another one. */
const ACTS_ON_DISPLAY = /(?!\n)[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu;

/** @param {string} text */
const printable = (text) => text.replace(ACTS_ON_DISPLAY, "\ufffd");

/**
 * The attribute `key` identifies an element among its siblings. `style` is set through the object model, which the content
 * security policy permits.
 * @param {string} selector A tag, and its classes after dots.
 * @param {Attributes} [attributes] @param {...Child} children
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const namespace = SVG_TAGS.has(tag) ? "http://www.w3.org/2000/svg" : "http://www.w3.org/1999/xhtml";
  const element = /** @type {HTMLElement} */ (document.createElementNS(namespace, tag));
  element.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== false && value != null) setAttribute(element, name, value === true ? "" : String(value));
  }
  element.append(...nodesOf(children));
  return element;
}

/** @param {HTMLElement} element @param {string} name @param {string} value */
function setAttribute(element, name, value) {
  if (name === "style") element.style.cssText = value;
  else if (name === "key") element.dataset.key = value;
  else element.setAttribute(name, name === "title" ? printable(value) : value);
}

/** @param {Child} child @returns {Node[]} */
function nodesOf(child) {
  if (Array.isArray(child)) return child.flatMap(nodesOf);
  if (child === false || child == null || child === "") return [];
  return [child instanceof Node ? child : document.createTextNode(printable(String(child)))];
}

/** @param {Node} node */
const kindOf = (node) => (node instanceof Element ? `${node.nodeName} ${node.getAttribute("data-key")}` : "text");

/**
 * Makes the children of `parent` look like `content`. Elements that stay are the same objects afterwards, so they keep the focus,
 * the selection, what was typed into them, and a click that is under way.
 * @param {Element} parent @param {Child} content
 */
export function patch(parent, content) {
  const unused = Map.groupBy(parent.childNodes, kindOf);
  const children = nodesOf(content).map((wanted) => {
    const existing = unused.get(kindOf(wanted))?.shift();
    if (existing) update(existing, wanted);
    return existing ?? wanted;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  children.forEach((child, index) => {
    // Moving an element takes its focus, so the elements in front of the focused one move instead.
    while (child.contains(document.activeElement) && parent.childNodes[index] !== child)
      parent.childNodes[index].remove();
    if (parent.childNodes[index] !== child) parent.insertBefore(child, parent.childNodes[index] ?? null);
  });
}

/** @param {Node} existing @param {Node} wanted */
function update(existing, wanted) {
  if (!(existing instanceof Element)) {
    if (existing.nodeValue !== wanted.nodeValue) existing.nodeValue = wanted.nodeValue;
    return;
  }
  const [element, model] = /** @type {HTMLElement[]} */ ([existing, wanted]);
  for (const name of element.getAttributeNames()) {
    // The user opens and closes a <details>.
    if (!model.hasAttribute(name) && name !== "open") element.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (element.getAttribute(name) !== value) setAttribute(element, name, value);
  }
  for (const name of HANDLERS) Object.assign(element, { [name]: model[name] });
  patch(element, [...model.childNodes]);
}
