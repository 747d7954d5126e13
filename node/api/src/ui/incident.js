// Says which hosts are away, and which projects wait for them. Each has its button or its command.

import { failOverButton } from "./actions.js";
import { rightsIn } from "./api.js";
import { jobProgress } from "./backups.js";
import { h, withCommands } from "./dom.js";
import { login } from "./login.js";
import { icon } from "./parts.js";
import { mirrorOf, sessionOf } from "./state.js";
import { capital } from "./words.js";

/** The page asks for the rights in each project that has a button. */
const BUTTONS_MAX = 20;

function strandedProject(page, project, at) {
  const { name, what, command, job } = project;
  const running = sessionOf(page, project)?.jobs.find((it) => it.running && it.kind === "failover" && !job);
  const mayAct = job && at < BUTTONS_MAX && rightsIn(name).may_restore;
  return h("li", { key: name },
    h("div",
      h("a", { href: `#/projects/${name}` }, name),
      h("p", withCommands(capital(what))),
      running ? jobProgress(running) : h("code.command", command),
    ),
    mayAct && failOverButton(name, job, mirrorOf(page, project)),
  );
}

export function incident(page) {
  if (!page.incident) return null;
  const { summary, remedy, projects } = page.incident;
  const lacksLogin = !login.user && projects.some((project) => project.job);
  return h("section.card.bad", { id: "incident", "aria-label": "Incident" },
    h("header", h("span.badge", icon("bad")), h("div", h("h2", summary), h("p", withCommands(remedy)))),
    h("ul", projects.map((project, at) => strandedProject(page, project, at))),
    lacksLogin && h("p.soft", withCommands("For buttons, open the link that `longshore ui` prints.")),
  );
}
