// What the overview says about a project, in words.

import { expireAnswer, latest } from "./api.js";
import { atMost, capital, count, date, span } from "./words.js";

/** The node asks all groups and hosts for it. */
const FORECAST_PERIOD_MS = 15000;
const FORECASTS = "what-if?brief=true";

/** The states of the mirrors when the forecasts were last drawn. */
let forecastMirrors;

export const awayHosts = (page) => page.hosts.filter((host) => host.state[0] === "failed").map((host) => host.name);
export const sessionOf = (page, project) => page.sessions.find((session) => session.name === project.name);
/** Nothing if the project has no mirror, and asks for none. */
export const mirrorOf = (page, project) => page.mirrors?.find((mirror) => mirror.session === project.name);
const isMirrored = (page, project) => mirrorOf(page, project)?.state === "mirrored";
export const hasData = (project) => Object.keys(project.data).length > 0;

/** That a host does not respond is known sooner than the state of its containers. */
export function readyOf(service, away) {
  if (!service.containers.length) return service.ready;
  return Math.min(service.ready, service.containers.filter((container) => !away.includes(container.node)).length);
}

export function stateOf(project, away) {
  const short = project.services.filter((service) => !service.stopped && readyOf(service, away) < service.wanted);
  const words = project.state.replace("_", " ");
  if (project.stale && !project.services.length) return ["unknown", "warning"];
  if (["deploying", "rolling_back", "removing"].includes(project.state) && !project.blocked) return [words, "active"];
  if (short.some((service) => readyOf(service, away) === 0)) return ["down", "bad"];
  if (short.length || project.unserved_ports.length) return ["degraded", "warning"];
  if (project.services.some((service) => service.stopped)) return ["stopped", "plain"];
  if (["deployed", "incomplete"].includes(project.state)) return ["running", "good"];
  return [words, project.state === "removed" ? "plain" : "warning"];
}

export function serviceState(service, away) {
  if (service.stopped) return ["stopped", "plain"];
  if (service.cache) return ["cache", "good"];
  if (service.containers.length && service.containers.every((container) => container.state === "completed")) return ["completed", "plain"];
  const ready = readyOf(service, away);
  return [`${ready} of ${service.wanted}`, ready >= service.wanted ? "good" : ready ? "warning" : "bad"];
}

export const hostsOf = (project) => [...new Set(project.services.flatMap((service) => service.containers.map((it) => it.node)))].sort();

/** The names of all whose data has one copy. The node's finding can come a moment after the projects. */
export function withOneCopy(page) {
  const unsaved = page.projects.filter((project) => hasData(project) && !sessionOf(page, project)?.newest && !isMirrored(page, project));
  return [...new Set([...page.one_copy, ...unsaved.map((project) => project.name)])];
}

/** A text and its tone. */
export function backupState(page, project) {
  if (!hasData(project)) return ["No data to back up", "plain"];
  const { newest, unprotected } = sessionOf(page, project) ?? {};
  if (!newest && isMirrored(page, project)) return ["No backup, and a mirror copies mistakes too", "plain"];
  if (!newest) return ["No backup: its data has one copy", "warning"];
  const age = `Backed up ${span(newest.age_ms)} ago`;
  if (page.one_copy.includes(project.name)) return [`${age}, but some data has one copy`, "warning"];
  return [age, unprotected ? "warning" : "good"];
}

/** A text and its tone. */
export function mirrorState({ state, summary, pending, mirror, whole_until_ms }) {
  if (state === "mirrored") return [capital(summary), "good"];
  if (state === "home_silent" && whole_until_ms) return [`Its mirror on ${mirror} has every write until ${date(whole_until_ms)}`, "warning"];
  // These begin with the name of a host.
  if (["home_silent", "home_in_doubt"].includes(state)) return [summary, "bad"];
  return [capital(summary), pending ? "active" : "warning"];
}

/** A forecast from before the change of a mirror would contradict the mirror's line. */
function renewForecastsAfter(page) {
  const states = page.mirrors?.map((mirror) => mirror.state).join();
  if (states !== forecastMirrors) expireAnswer(FORECASTS);
  forecastMirrors = states;
}

/** What the death of each host would do, by its name. */
export function forecasts() {
  const all = latest(FORECASTS, FORECAST_PERIOD_MS).value?.forecasts ?? [];
  return new Map(all.filter((forecast) => !forecast.zone).map((forecast) => [forecast.hosts[0], forecast]));
}

export function costOfHost({ projects, findings, lost_groups, verdict }) {
  const say = (is, one, many) => {
    const names = projects.filter(is).map((project) => project.name);
    return names.length && (names.length > 1 ? `${count(names.length, "project")} ${many}` : `${names[0]} ${one}`);
  };
  const most = (value) => Math.max(0, ...projects.map((project) => value(project) ?? 0));
  const down = atMost(most((project) => project.down_ms?.[1]));
  const loss = most((project) => project.loss_ms);
  const parts = [
    lost_groups.length && "no majority",
    say((it) => it.loses_all.length, "loses data for good", "lose data for good"),
    say((it) => it.comeback === "when_you_act", "stays down until you act", "stay down until you act"),
    say((it) => it.comeback === "perhaps", "may stay down", "may stay down"),
    say((it) => it.comeback === "by_itself", `is back in about ${down}`, `are back in about ${down}`),
    loss && `${atMost(loss)} of writes are lost`,
    findings.some((finding) => finding.kind === "no-room") && "too little room",
    findings.some((finding) => finding.kind === "no-address") && "no floating address",
    verdict === "unknown" && "not all is known",
  ];
  return `If it dies: ${parts.filter(Boolean).join("; ") || "nothing stops"}.`;
}

/** A text and its tone, for the death of the project's host. Nothing if that is unknown. */
export function costForProject(page, project) {
  renewForecastsAfter(page);
  const away = awayHosts(page);
  const host = project.host ?? hostsOf(project)[0];
  const fate = !away.includes(host) && forecasts().get(host)?.projects.find((it) => it.name === project.name);
  if (!fate) return null;
  if (fate.loses_all.length) return [`If ${host} dies: its data is lost`, "bad"];
  const comeback = {
    never_stops: "it keeps running",
    by_itself: `back in about ${atMost(fate.down_ms?.[1] ?? 0)}`,
    perhaps: "it may stay down",
    when_you_act: "down until you act",
  }[fate.comeback];
  let loss = isMirrored(page, project) ? ", loses no synced write" : "";
  // Without a schedule, the loss has no limit.
  if (fate.loss_ms) loss = ", loses all since its backup";
  if (fate.loss_max_ms) loss = `, loses up to ${atMost(fate.loss_max_ms)}`;
  const isSafe = ["never_stops", "by_itself"].includes(fate.comeback);
  return [`If ${host} dies: ${comeback}${loss}`, isSafe ? "good" : "plain"];
}
