// Describes elements, and makes the page match a description. Strings only ever become text nodes
// or values of attributes, so text from outside cannot become markup.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "path", "text", "title"]);

export const $ = (selector) => document.querySelector(selector);

/**
 * Describes an element: `h("p.note", { title }, "text")`. The attributes are optional. `key` ties
 * the element to an item of a list, `tone` is one more class, and `style` is an object.
 */
export function h(selector, ...rest) {
  const [tag, ...classes] = selector.split(".");
  const hasAttributes = rest[0]?.constructor === Object && !rest[0].tag;
  const { key, tone, style = {}, ...attributes } = hasAttributes ? rest.shift() : {};
  attributes.class = [...classes, tone].filter(Boolean).join(" ") || undefined;
  return { tag, key, style, attributes, children: rest.flat(Infinity) };
}

/** A text in which commands are between backticks. */
export const withCommands = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));

function update(element, description) {
  const { key, style, attributes, children } = description;
  const old = element.description ?? { style: {}, attributes: {} };
  for (const name of Object.keys({ ...old.attributes, ...attributes })) {
    const value = attributes[name];
    if (value === old.attributes[name]) continue;
    if (name.startsWith("on")) element[name] = value ?? null;
    else if (value === undefined || value === null || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value);
  }
  for (const name of Object.keys({ ...old.style, ...style })) element.style.setProperty(name, style[name] ?? "");
  if (key !== undefined && key !== old.key) element.dataset.key = key;
  element.description = description;
  render(element, children);
}

function create({ tag }) {
  if (!tag) return document.createTextNode("");
  return SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
}

/** Elements stay in place where they can, so focus, selection and scrolling do too. */
export function render(parent, children) {
  // A child that is left out keeps its place, so that the following ones keep theirs.
  const wanted = children.map((child) => (child?.tag ? child : { text: typeof child === "string" ? child : "" }));
  const keys = new Set(wanted.map((child) => child.key));
  const keyed = new Map();
  const others = [];
  for (const node of [...parent.childNodes]) {
    const key = node.description?.key;
    if (key === undefined) others.push(node);
    else if (keys.has(key) && !keyed.has(key)) keyed.set(key, node);
    else node.remove();
  }
  others.reverse();
  let next = parent.firstChild;
  for (const child of wanted) {
    let node = child.key === undefined ? others.pop() : keyed.get(child.key);
    keyed.delete(child.key);
    if (node && node.localName !== child.tag) {
      if (node === next) next = next.nextSibling;
      node = node.remove();
    }
    node ??= create(child);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (!child.tag && node.data !== child.text) node.data = child.text;
    if (child.tag && node.description !== child) update(node, child);
  }
  for (const node of others) node.remove();
}

let draw = () => {};
let isDue = false;

export function onRedraw(action) {
  draw = action;
}

/** Draws the page again, once for all changes of the present task. */
export function redraw() {
  if (isDue) return;
  isDue = true;
  queueMicrotask(() => {
    isDue = false;
    draw();
  });
}
