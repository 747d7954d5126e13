// The parts that several pages use.

import { h, withCommands } from "./dom.js";
import { capital } from "./words.js";

const ICONS = {
  projects: "M4 4h6.5v6.5H4zM13.5 4H20v6.5h-6.5zM4 13.5h6.5V20H4zM13.5 13.5H20V20h-6.5z",
  fleet: "M3.5 4.5h17v6h-17zM3.5 13.5h17v6h-17zM7 7.5h.01M7 16.5h.01",
  good: "M5 12.5l4.5 4.5L19 7.5",
  warning: "M12 6v8M12 18h.01",
  bad: "M12 4L2.5 20h19zM12 10v4.5M12 17.3h.01",
  shield: "M12 3l7.5 3v5.5c0 4.5-3 7.8-7.5 9.5-4.5-1.7-7.5-5-7.5-9.5V6z",
  mirror: "M9 9h11.5v11.5H9zM15 9V3.5H3.5V15H9",
  link: "M14 4h6v6M20 4l-9 9M18 14v6H4V6h6",
};

export const icon = (name) => h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: ICONS[name] }));

/** A state is a word and its tone. */
export const pill = ([word, tone]) => h("span.pill", { tone }, word);

export const notice = (tone, text, ...more) =>
  text && h("div.notice", { tone }, h("p", withCommands(capital(text))), more);

export const empty = (text) => h("p.empty", withCommands(text));

export const card = (id, title, about, ...content) =>
  h("section.card", { id, key: id, "aria-label": title }, h("header", h("h2", title), h("div.soft", about)), content);

/** An entry of a `dl`. */
export const fact = (name, text) => h("div", h("dt.soft", name), h("dd", text));

/** A line of a list: a `title` with its `state`, lines `about` it, a `side` text, and `buttons`. */
export const row = ({ key, title, state, about = [], side, buttons = [] }) =>
  h("li.row", { key },
    h("div.name", h("b", title), state && pill(state)),
    h("div.about", about.filter(Boolean).map((line) => h("p", typeof line === "string" ? withCommands(line) : line))),
    h("div.side", side),
    h("div.buttons", buttons),
  );

export const rows = (items) => h("ul.rows", items.map(row));

export const bar = (share, tone) => h("div.bar", { tone }, h("i", { style: { width: `${Math.round(share * 100)}%` } }));

/** Only web addresses become links. */
export function siteLink(url, text = url.replace(/^https?:\/\/|\/$/g, "")) {
  const isAddress = /^https?:\/\/[^*]+$/.test(url);
  return isAddress ? h("a.site", { href: url, rel: "noreferrer", target: "_blank" }, text, icon("link")) : h("span", text);
}

/** Things to do. Each has a `tone`, a `what` and a `remedy`. */
export const advice = (items) =>
  h("ul.advice", items.map(({ tone, what, remedy }) =>
    h("li", { tone }, h("b", withCommands(what)), h("p.soft", withCommands(remedy))),
  ));
