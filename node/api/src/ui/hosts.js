// The hosts, each with its load, its containers, and what its loss would cost.

import { h } from "./dom.js";
import { bar, pill } from "./parts.js";
import { costOfHost, forecasts } from "./state.js";
import { count } from "./words.js";

/** With more hosts, each gets less room. */
const MANY_HOSTS = 40;
/** With fewer hosts, containers have names. */
export const FEW_HOSTS = 12;
/** Containers with names, for each host. */
const NAMED_MAX = 16;
/** Colours of the first hosts, as different as possible for colour-blind eyes too. */
const COLOURS = ["#2f8fc9", "#e08a1e", "#2a9d7f", "#9a72cf", "#d05c9b", "#8a9a2b", "#6b7de8", "#c4714a"];
/** Marks on containers, so that colours are not needed. */
const MARKS = { bad: "×", warning: "!" };
const METERS = ["Processor", "Memory", "Disk"];

/** Neighbours differ in hue and in lightness. */
export const hostColour = (at) => COLOURS[at] ?? `hsl(${(at * 137.5) % 360} 48% ${48 + (at % 3) * 7}%)`;

const need = (host) => (host.state[0] === "alive" ? 0 : 4) + (host.engine[1] === "bad" ? 2 : 0);

function meter(used, at) {
  const percent = Number.parseInt(used, 10) || 0;
  return h("div", h("p", h("span.soft", METERS[at]), h("b", used)), bar(percent / 100, percent >= 95 ? "bad" : percent >= 85 && "warning"));
}

function cells(host, isNamed) {
  const shown = host.containers.slice(0, isNamed ? NAMED_MAX : undefined);
  const all = host.more + host.containers.length;
  const cell = ({ name, image, state: [word, tone] }) => {
    const text = isNamed ? `${name}${MARKS[tone] ? `: ${word}` : ""}` : MARKS[tone];
    return h(isNamed ? "span.chip" : "span.cell", { tone, title: `${name}: ${word} (${image})` }, text);
  };
  const odd = host.containers.filter((it) => it.state[1] !== "good").slice(0, 5).map((it) => `${it.name} ${it.state[0]}`);
  return h("div.chips", { role: "img", "aria-label": [count(all, "container"), ...odd].join(", ") },
    shown.map(cell),
    all > shown.length && h("small.soft", `+${all - shown.length}`),
  );
}

function cost(name, forecast) {
  const text = costOfHost(forecast);
  const losesData = forecast.projects.some((project) => project.loses_all.length);
  const title = [text, ...forecast.findings.map((finding) => finding.what), `longshore what-if dies ${name}`].join("\n");
  return h("p.cost", { title, tone: losesData ? "bad" : "plain" }, text);
}

/** `point` gets the place of the host that has the pointer or the focus, or `null`. */
export function hosts(page, point) {
  const all = page.hosts.map((host, place) => ({ ...host, place }));
  const isFew = all.length <= FEW_HOSTS;
  const isMany = all.length > MANY_HOSTS;
  if (isFew) all.sort((one, other) => (one.name < other.name ? -1 : 1));
  // Hosts with problems first, so that nobody has to look for them among many.
  if (!isFew) all.sort((one, other) => need(other) - need(one));
  const known = forecasts();
  const panel = (host) => {
    const isAway = host.state[0] !== "alive";
    const state = isAway ? host.state : host.engine[1] === "bad" ? ["no engine", "bad"] : ["alive", "good"];
    const enter = () => point(host.place);
    const leave = () => point(null);
    const pointing = point && { tabindex: 0, onfocus: enter, onmouseenter: enter, onblur: leave, onmouseleave: leave };
    const title = [host.name, host.zone !== "-" && host.zone, `engine ${host.engine[0]}`].filter(Boolean).join(", ");
    return h("li.card.host", { key: host.name, tone: isAway && "away", style: { "--colour": hostColour(host.place) }, ...pointing },
      h("header", h("h3", { title }, point && h("i.swatch"), host.name), !(isMany && state[1] === "good") && pill(state)),
      !isMany && !isAway && h("div.meters", host.used.map(meter)),
      cells(host, isFew),
      !isMany && host.note && h("small.soft", host.note),
      !isAway && known.has(host.name) && cost(host.name, known.get(host.name)),
    );
  };
  const alive = all.filter((host) => host.state[0] === "alive").length;
  return h("section", { id: "hosts", key: "hosts", tone: isMany && "many" },
    h("header", h("h2", "Hosts"), h("span.soft", `${alive} of ${all.length} alive`)),
    h("ul.cards", all.map(panel)),
  );
}
