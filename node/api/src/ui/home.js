// The first page: how things are, what to do, the projects and their hosts.

import { sparklines } from "./charts.js";
import { h } from "./dom.js";
import { FEW_HOSTS, hosts } from "./hosts.js";
import { names } from "./names.js";
import { advice, card, empty, icon, pill } from "./parts.js";
import { addresses, safety } from "./project.js";
import { awayHosts, hostsOf, serviceState, stateOf, withOneCopy } from "./state.js";
import { count, span, subject } from "./words.js";

/** For each project with charts, the node asks all hosts. */
const CHARTED_MAX = 12;
const SERVICES_SHOWN = 8;
const NAMES_SHOWN = 10;
const ADD_TARGET = "longshore target add vault s3://BUCKET/PREFIX --credentials-file FILE";
const URGENCY = ["bad", "warning", "active"];

const problemsOf = (page) => page.incident?.other_problems ?? page.health?.problems ?? [];

/** A sentence and its tone. */
function summary(page) {
  const { header, hosts: all, projects } = page;
  const away = awayHosts(page);
  const present = all.filter((host) => !away.includes(host.name));
  const containers = present.reduce((sum, host) => sum + host.containers.length + host.more, 0);
  const running = `${count(containers, "container")} on ${count(present.length, "host")}`;
  const sentence = (those, kind, one, many) => (those.length ? `${subject(those, kind)} ${those.length === 1 ? one : many}.` : "");
  const projectsThat = (is) => projects.filter(is).map((project) => project.name);
  const inState = (word) => sentence(projectsThat((it) => stateOf(it, away)[0] === word), "project", `is ${word}`, `are ${word}`);
  const lost = sentence(away, "host", "does not respond", "do not respond");

  const outages = [inState("down"), inState("degraded")].filter(Boolean);
  if (outages.length) return [[...outages, lost].join(" ").trim(), "bad"];
  if (header.has_quorum === false) return [`Most hosts are missing: nothing can be changed. ${running}.`, "bad"];
  if (header.groups_stuck) return [`Some data is unavailable: ${count(header.groups_stuck, "group")} without a quorum.`, "bad"];
  if (lost) return [`${lost} The fleet goes on: ${running}.`, "warning"];
  const exposed = withOneCopy(page);
  if (exposed.length) return [`The data of ${subject(exposed, "project")} has only one copy.`, "warning"];
  const todo = problemsOf(page).filter((problem) => !problem.muted);
  if (todo.length) return [`${running}, and ${count(todo.length, "thing")} to do.`, "warning"];
  const odd = all.flatMap((host) => host.containers).filter((cell) => ["bad", "warning"].includes(cell.state[1]));
  if (odd.length) return [`${running}, of which ${odd.length} ${odd.length === 1 ? "has a problem" : "have problems"}.`, "warning"];
  return [`All is well: ${running}.`, "good"];
}

export function headline(page) {
  // The incident above says the same.
  if (page.incident?.projects.length) return null;
  const [text, tone] = summary(page);
  const { health } = page;
  return h("header.title", { key: "title", tone },
    h("h1", h("span.badge", icon(tone)), h("span", { id: "summary", role: "status" }, text)),
    health && h("p.soft", { id: "score" }, "Health ", h("b", String(health.score)), " of 100"),
  );
}

export function problems(page) {
  const items = problemsOf(page).map(({ nodes, what, remedy, muted, severity }) => {
    const others = nodes.filter((name) => !what.includes(name)).join(", ");
    const tone = muted ? "plain" : severity === "warning" ? "warning" : "bad";
    return { tone, remedy, what: `${muted ? "muted: " : ""}${others ? `${others}: ` : ""}${what}` };
  });
  return items.length > 0 && card("problems", "To do", "", advice(items));
}

/** What has no copy outside the fleet, and when a restore of the rest was last proved. */
function copies({ has_target, without_copy, with_copy, oldest_ms, unproved, proved_within_ms }) {
  const listed = (all) => all.slice(0, NAMES_SHOWN).join(", ") + (all.length > NAMES_SHOWN ? ` and ${all.length - NAMES_SHOWN} more` : "");
  const copied = `${count(with_copy, "project")}, at most ${span(oldest_ms)} old`;
  const items = [
    without_copy.length && { tone: "warning", what: `No copy: ${listed(without_copy)}`, remedy: `run \`${has_target ? "longshore target ls" : ADD_TARGET}\`` },
    unproved.length && { tone: "warning", what: copied, remedy: `no restore is proved of ${listed(unproved)}; run \`longshore target drill ${unproved[0]}\`` },
    with_copy && !unproved.length && { tone: "good", what: copied, remedy: `a restore of each was proved within ${span(proved_within_ms)}` },
  ].filter(Boolean);
  return items.length > 0 && card("copies", "Backups outside the fleet", "", advice(items));
}

function projectCard(page, project, hasCharts) {
  const away = awayHosts(page);
  const more = project.services.length - SERVICES_SHOWN;
  const chip = (service) => {
    const [title, tone] = serviceState(service, away);
    return h("span.chip", { tone, title }, URGENCY.includes(tone) ? `${service.name}: ${title}` : service.name);
  };
  return h("li.card.project", { key: project.name },
    h("header", h("h3", h("a", { href: `#/projects/${project.name}` }, project.name)), pill(stateOf(project, away))),
    h("p.facts", addresses(project), hostsOf(project).length > 0 && h("span", `on ${subject(hostsOf(project), "host")}`)),
    h("div.chips", project.services.slice(0, SERVICES_SHOWN).map(chip), more > 0 && h("small.soft", `+${more}`)),
    hasCharts ? sparklines(project.name) : h("div"),
    safety(page, project),
  );
}

/** Those with a problem first. */
export function byUrgency(page) {
  const away = awayHosts(page);
  const rank = (project) => ({ bad: 0, warning: 1 })[stateOf(project, away)[1]] ?? 2;
  return [...page.projects].sort((one, other) => rank(one) - rank(other) || (one.name < other.name ? -1 : 1));
}

export function homePage(page) {
  const hasCharts = page.projects.length <= CHARTED_MAX && page.hosts.length <= FEW_HOSTS;
  const cards = byUrgency(page).map((project) => projectCard(page, project, hasCharts));
  return [
    headline(page),
    problems(page),
    h("section", { id: "projects", key: "projects" },
      h("header", h("h2", "Projects"), h("span.soft", count(cards.length, "project"))),
      cards.length ? h("ul.cards", cards) : h("div.card", empty("None yet. Deploy a compose file with `longshore up`.")),
    ),
    hosts(page),
    cards.length > 0 && names(),
    // Advice about a bucket can wait while projects are down.
    !page.incident?.projects.length && copies(page.offsite),
  ];
}
