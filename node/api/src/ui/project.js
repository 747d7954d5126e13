// The page of a project, with a tab each for its state, its logs, its deploys and its backups.

import { restartButton, rollBackButton, runButton } from "./actions.js";
import { latest, rightsIn } from "./api.js";
import { backups, dataNotices } from "./backups.js";
import { charts } from "./charts.js";
import { h } from "./dom.js";
import { login } from "./login.js";
import { logs } from "./logs.js";
import { mirrorCard, mirrorLine, mirrorNotices } from "./mirror.js";
import { names } from "./names.js";
import { card, empty, icon, notice, pill, rows, siteLink } from "./parts.js";
import { awayHosts, backupState, costForProject, hostsOf, serviceState, stateOf } from "./state.js";
import { ago, capital, count, date, joined, span } from "./words.js";

const PERIOD_MS = 2000;
const CONTAINERS_SHOWN = 6;
const URLS_SHOWN = 3;
const TABS = ["overview", "logs", "deploys", "backups"];
const RESULT_TONES = { done: "good", "under way": "active", replaced: "plain" };

/** Where users reach it: its sites, or else its published ports. */
export function addresses(project) {
  const urls = [...new Set(project.services.flatMap((service) => service.urls ?? []))];
  const ports = project.services.flatMap((service) => service.ports).map((port) => `port ${port.split("->")[0]}`);
  return urls.length ? urls.slice(0, URLS_SHOWN).map((url) => siteLink(url)) : ports.slice(0, URLS_SHOWN).map((port) => h("span", port));
}

/** Its mirror, its newest backup, and what the death of its host would do. */
export function safety(page, project) {
  const line = (name, said) => said && h("p", { tone: said[1] }, icon(name), h("span", said[0]));
  return h("div.safety", mirrorLine(page, project), line("shield", backupState(page, project)), line("fleet", costForProject(page, project)));
}

function serviceRow(project, service, away, rights) {
  const container = (it) => `${it.name} on ${it.node}: ${it.state}${it.restarts ? `, ${count(it.restarts, "restart")}` : ""}`;
  const more = service.containers.length - CONTAINERS_SHOWN;
  return {
    key: service.name,
    title: service.name,
    state: serviceState(service, away),
    about: [
      joined(service.containers.slice(0, CONTAINERS_SHOWN).map(container), more > 0 && `${more} more`),
      service.waiting && `${service.name} ${service.waiting}`,
      h("small", joined(service.image.replace(/@sha256:.*/, ""), service.ports)),
    ],
    buttons: rights.may_deploy && !service.cache && restartButton(project.name, service.name),
  };
}

function jobRow(project, job, runs, rights) {
  const last = runs.findLast((run) => run.service === job.name && !["skipped", "missed"].includes(run.state));
  const ended = last?.exit_code === 0 ? ["done", "good"] : ["failed", "bad"];
  const next = job.stopped ? "stopped" : job.next_at_ms && `next in ${span(job.next_at_ms - Date.now())}`;
  return {
    key: job.name,
    title: job.name,
    state: last?.result ? ended : [last?.state ?? "no run yet", last ? "active" : "plain"],
    about: [joined(job.schedules, next), last?.result && `${ago(last.ended_at_ms)}, it ${last.result}`],
    buttons: job.manual && rights.may_run_jobs && runButton(project.name, job.name),
  };
}

function deployRow(project, deploy, rights) {
  const isPresent = deploy.revision === project.revision;
  return {
    key: `#${deploy.revision}`,
    title: `#${deploy.revision}`,
    state: [deploy.result, RESULT_TONES[deploy.result] ?? "bad"],
    about: [
      joined(capital(deploy.cause), deploy.changed.join(", "), isPresent && "the latest"),
      h("small", joined(date(deploy.at_ms), deploy.user, deploy.commit?.slice(0, 8))),
    ],
    side: ago(deploy.at_ms),
    buttons: deploy.kept && !isPresent && rights.may_deploy && rollBackButton(project.name, deploy.revision),
  };
}

function overview(page, project, rights) {
  const activity = latest(`projects/${project.name}/activity`, PERIOD_MS).value;
  const services = project.services.map((service) => serviceRow(project, service, awayHosts(page), rights));
  const jobs = activity?.jobs.map((job) => jobRow(project, job, activity.runs, rights)) ?? [];
  return [
    charts(project),
    card("services", "Services", count(services.length, "service"), rows(services)),
    mirrorCard(page, project),
    jobs.length > 0 && card("jobs", "Jobs", "", rows(jobs)),
    project.services.some((service) => service.urls?.length) && names(project.name),
  ];
}

function deploys(project, rights) {
  const { value: activity, error } = latest(`projects/${project.name}/activity`, PERIOD_MS);
  const git = activity?.git;
  return card("deploys", "Deploys", git ? joined(`follows ${git.url}`, git.branch) : "",
    notice("warning", error?.message ?? git?.error),
    notice("warning", activity?.automation_waits && `automatic deploys wait: ${activity.automation_waits}`),
    rows(activity?.deploys.map((deploy) => deployRow(project, deploy, rights)).reverse() ?? []),
  );
}

function content(page, project, tab, rights) {
  if (tab === "deploys") return deploys(project, rights);
  if (tab === "backups") return backups(page, project, rights);
  if (tab !== "logs") return overview(page, project, rights);
  if (rights.may_read_logs) return logs(project);
  const why = login.user ? "Your role does not allow you to read this project's logs." : "For logs, open the link that `longshore ui` prints.";
  return rights.may_read_logs === false && card("logs", "Logs", "", empty(why));
}

export function projectPage(page, name, tab = TABS[0]) {
  const listed = page.projects.find((project) => project.name === name);
  if (!listed) return card("missing", "No such project", "", empty("`longshore ls` lists the projects."));
  const project = latest(`projects/${name}`, PERIOD_MS).value ?? listed;
  const rights = rightsIn(name);
  const { failure } = project;
  const tabLink = (it) => h("a", { href: `#/projects/${name}/${it}`, "aria-current": it === tab && "page" }, capital(it));
  return [
    h("header.title", { key: "title" },
      h("div",
        h("h1", name, pill(stateOf(project, awayHosts(page)))),
        h("p.facts", addresses(project), hostsOf(project).length > 0 && h("span", `on ${hostsOf(project).join(", ")}`), h("span", `deployed ${ago(project.deployed_at_ms)}`)),
      ),
      safety(page, project),
    ),
    h("nav.tabs", { key: "tabs", "aria-label": "Project" }, TABS.map(tabLink)),
    h("div.notices", { key: "notices" },
      notice("bad", failure && `the last deploy has failed at ${failure.service}: ${failure.why}`, failure?.output && h("pre", failure.output)),
      project.problems.map((problem) => notice("warning", problem)),
      mirrorNotices(page, project),
      dataNotices(page, project, rights),
    ),
    content(page, project, tab, rights),
  ];
}
