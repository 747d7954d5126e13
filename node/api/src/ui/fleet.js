// The page about the fleet: hosts, work outside projects, events, and which host leads which data.

import { plot } from "./charts.js";
import { h, redraw } from "./dom.js";
import { headline, problems } from "./home.js";
import { hostColour, hosts } from "./hosts.js";
import { bar, card, empty, rows } from "./parts.js";
import { clock, count, digits, rounded } from "./words.js";

/** The place of the host whose partitions stand out. `null`: all. */
let pointed = null;

function point(place) {
  pointed = place;
  redraw();
}

/** One partition of the ring. */
function arc(partition, partitions) {
  const corner = (at, radius) => {
    const angle = (at / partitions) * 2 * Math.PI - Math.PI / 2;
    return `${(radius * Math.cos(angle)).toFixed(2)} ${(radius * Math.sin(angle)).toFixed(2)}`;
  };
  return `M${corner(partition, 100)}L${corner(partition + 1, 100)}L${corner(partition + 1, 72)}L${corner(partition, 72)}Z`;
}

function ring({ ring: slices, hosts: all, header }) {
  const partitions = Math.max(1, ...slices.map((slice) => slice.last + 1));
  const paths = slices.map(({ first, last, leader, group, problem }) =>
    Array.from({ length: last - first + 1 }, (_, at) =>
      h("path", { d: arc(first + at, partitions), fill: leader === null ? "var(--bad)" : hostColour(leader), tone: pointed !== null && leader !== pointed && "dim" },
        h("title", `partition ${first + at}, ${group}: ${problem?.[0] ?? `led by ${all[leader]?.name}`}`),
      ),
    ),
  );
  const leaders = new Set(slices.map((slice) => slice.leader).filter((leader) => leader !== null)).size;
  return card("ring", "Who leads what", `${digits(header.load)} commands/s`,
    h("svg", { viewBox: "-104 -104 208 208", role: "img", "aria-label": "The leader of each partition" },
      paths,
      h("text", { y: 3 }, String(leaders)),
      h("text", { y: 20 }, leaders === 1 ? "host leads" : "hosts lead"),
    ),
    h("small.soft", `The fleet's own records have ${partitions} partitions. Each has the colour of the host that leads its Raft group.`),
  );
}

function lastHour(plots) {
  const item = ({ name, unit, points }) => {
    const top = Math.max(unit === "%" ? 100 : 1, ...points);
    return h("div",
      h("p", h("span.soft", name), h("b", `${rounded(points.at(-1) ?? 0)} ${unit}`)),
      plot(points.map((value, at) => [at / Math.max(points.length - 1, 1), value / top])),
    );
  };
  return card("plots", "Last hour", "", h("div.sparks", plots.map(item)));
}

function runs({ runs: all, projects }) {
  const isOf = (project, name) => [...project.services, ...project.jobs].some(
    (service) => name.split(".run-")[0] === `${project.name}-${service.name}` || service.containers.some((it) => it.name === name),
  );
  const items = all.filter((run) => !projects.some((project) => isOf(project, run.name))).map((run) => ({
    key: run.id,
    title: run.name,
    state: [run.state[0] === "stopped" ? "stopped" : `${run.running} of ${run.wanted}`, run.state[1]],
    about: [run.image, run.why],
  }));
  return items.length > 0 && card("runs", "Outside projects", count(items.length, "run"), rows(items));
}

function operations(all) {
  const items = all.map((operation) => ({
    key: operation.id,
    title: operation.kind,
    state: [`${Math.floor(operation.done * 100)} %`, operation.state[1]],
    about: [operation.images, bar(operation.done, operation.state[1])],
    side: `${operation.ended} of ${count(operation.parts, "part")} done`,
  }));
  return card("operations", "Under way", "", items.length ? rows(items) : empty("Nothing at the moment."));
}

function events(all) {
  const item = ({ at_ms, what }) => h("li", h("time.soft", clock(at_ms)), h("span", what));
  return card("events", "What happened", "in the last hour", all.length ? h("ul", all.map(item)) : empty("Nothing."));
}

export function fleetPage(page) {
  return [
    headline(page),
    problems(page),
    hosts(page, point),
    h("div.columns", { key: "columns" },
      h("div", events(page.events), operations(page.operations), runs(page)),
      h("div", ring(page), lastHour(page.plots)),
    ),
  ];
}
