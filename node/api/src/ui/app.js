// The frame of all pages. Asks the node once a second, but not while the page is hidden.

import { lastResult } from "./actions.js";
import { call, forgetAnswers } from "./api.js";
import { $, h, onRedraw, redraw, render, withCommands } from "./dom.js";
import { fleetPage } from "./fleet.js";
import { byUrgency, homePage } from "./home.js";
import { incident } from "./incident.js";
import { askForLogin, identify, logOut, login, loginForm } from "./login.js";
import { closeLogs } from "./logs.js";
import { icon } from "./parts.js";
import { projectPage } from "./project.js";
import { awayHosts, stateOf } from "./state.js";
import { capital, clock } from "./words.js";

const PERIOD_MS = 1000;

/** The node's overview, its tag, and when it was last confirmed. */
const known = { page: null, tag: "", at: 0, error: null };
let isAsking = false;

/** `#/`, `#/fleet`, or `#/projects/NAME/TAB`. */
function route() {
  const [, section, project, tab] = location.hash.split("/");
  return section === "projects" && project ? { project, tab } : { isFleet: section === "fleet" };
}

function navigation(page, { project, isFleet }) {
  const away = awayHosts(page);
  const link = (href, isCurrent, ...content) => h("a", { href, "aria-current": isCurrent && "page" }, content);
  const projectLink = (it) => {
    const [title, tone] = stateOf(it, away);
    return h("li", { key: it.name }, link(`#/projects/${it.name}`, it.name === project, h("i.dot", { tone, title }), h("span", it.name)));
  };
  return h("aside",
    h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "", width: 28, height: 28 }), h("b", "Longshore")),
    h("nav", { "aria-label": "Pages" },
      link("#/", !project && !isFleet, icon("projects"), "Projects"),
      h("ul", byUrgency(page).map(projectLink)),
      link("#/fleet", isFleet, icon("fleet"), "Fleet"),
    ),
    h("div", { id: "user" },
      login.user
        ? [h("span", login.user), h("button", { onclick: logOut }, "Log out")]
        : h("small.soft", withCommands("Read-only. For buttons, open the link of `longshore ui`.")),
    ),
  );
}

function banner() {
  const since = known.page ? ` What you see is from ${clock(known.at)}.` : "";
  return known.error && h("p.banner", { role: "alert" }, withCommands(`${capital(known.error)}.${since}`));
}

function frame(page, where) {
  const { header, health } = page;
  const content = where.project ? projectPage(page, where.project, where.tab) : where.isFleet ? fleetPage(page) : homePage(page);
  const state = page.incident ? "Incident" : health?.state !== "healthy" && health?.state;
  document.title = [state, where.project, "Longshore"].filter(Boolean).join(" – ");
  return [
    navigation(page, where),
    h("main",
      banner(),
      incident(page),
      content,
      h("footer.soft", { key: "footer" }, `Fleet ${header.fleet.slice(0, 8)}, seen from ${header.asked}${header.leader ? `; ${header.leader} leads it` : ""}.`),
    ),
    lastResult(),
  ];
}

onRedraw(() => {
  if (document.hidden) return closeLogs();
  if (login.why !== null) render($("#app"), [loginForm(ask)]);
  else if (known.page && login.isKnown) render($("#app"), frame(known.page, route()));
  else render($("#app"), [banner() || h("p.empty", "Asking the node…")]);
  if (!$("#output")) closeLogs();
});

async function ask() {
  if (document.hidden || isAsking) return;
  isAsking = true;
  try {
    await identify();
    if (login.why !== null) return;
    const headers = known.tag ? { "If-None-Match": known.tag } : {};
    const reply = await call("overview", { headers, signal: AbortSignal.timeout(5000) });
    if (reply.status === 200) Object.assign(known, { page: await reply.json(), tag: reply.headers.get("ETag") ?? "" });
    Object.assign(known, { at: Date.now(), error: null });
  } catch (error) {
    const isRefused = [401, 403].includes(error.status) && (location.protocol === "https:" || sessionStorage.getItem("token"));
    if (isRefused) askForLogin(error);
    else known.error = error.message;
  } finally {
    isAsking = false;
    forgetAnswers();
    redraw();
  }
}

function wake() {
  redraw();
  ask();
}

document.addEventListener("visibilitychange", wake);
addEventListener("hashchange", () => {
  scrollTo(0, 0);
  wake();
});
setInterval(ask, PERIOD_MS);
wake();
