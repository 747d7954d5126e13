// Makes and updates elements. Text from outside only gets into the page with `textContent`.

export const $ = (selector) => document.querySelector(selector);

/** Makes an element with a class and a text. */
export function make(name, kind = "", text = "") {
  const element = document.createElement(name);
  if (kind) element.className = kind;
  if (text !== "") element.textContent = text;
  return element;
}

export function set(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Sets a text in which commands are between backticks. */
export function setWithCommands(element, text) {
  if (element.dataset.text === text) return;
  element.dataset.text = text;
  element.replaceChildren(...text.split("`").map((part, at) => (at % 2 ? make("code", "", part) : part)));
}

/** Keeps one child for each item. Children stay in place, so focus and selection do too. */
export function sync(parent, items, key, create, update) {
  const known = new Map([...parent.children].map((child) => [child.dataset.key, child]));
  items.forEach((item, at) => {
    const id = key(item);
    let child = known.get(id);
    known.delete(id);
    if (!child) {
      child = create(item);
      child.dataset.key = id;
    }
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
    update(child, item, at, items.length);
  });
  // Not only those left in `known`: two items can have the same key.
  while (parent.children.length > items.length) parent.lastElementChild.remove();
}

// The functions of JavaScript for this take 20 to 50 ms when they are first called.
export const clock = (at) => [at.getHours(), at.getMinutes(), at.getSeconds()].map((part) => String(part).padStart(2, "0")).join(":");
export const digits = (number) => String(number).replace(/\B(?=(\d{3})+$)/g, ",");
export const count = (number, singular) => `${digits(number)} ${singular}${number === 1 ? "" : "s"}`;

const UNITS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];

export function span(ms) {
  const [size, unit] = UNITS.find(([seconds]) => ms >= seconds * 1000) ?? UNITS.at(-1);
  return `${Math.max(0, Math.floor(ms / 1000 / size))} ${unit}`;
}
