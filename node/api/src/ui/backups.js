// A project's backups: its protection, the job that is under way, and its recovery points.

import { acceptButton, backUpButton, downloadButton, failOverButton, restoreButton, undoButton } from "./actions.js";
import { latest } from "./api.js";
import { h, redraw } from "./dom.js";
import { bar, card, empty, fact, notice, rows } from "./parts.js";
import { awayHosts, hasData, mirrorOf } from "./state.js";
import { bytes, capital, clock, count, date, exactly, joined, span } from "./words.js";

const PERIOD_MS = 2000;
const POINTS_SHOWN = 20;
const SWITCHES = ["restore", "move", "failover", "undo"];
const REASONS = { policy: "scheduled", manual: "by hand", move: "for a move", import: "imported", deploy: "for a deploy" };

/** The project whose points are all shown. */
let unfolded = null;

const nameOf = (job) => (job.kind === "point" ? "backup" : job.kind);

/** The API counts a conversion for the mirror among the moves. */
const isConversion = (page, project, job) =>
  job?.kind === "move" && mirrorOf(page, project) && latest(`sessions/${project.name}/mirror`, PERIOD_MS).value?.conversions.includes(job.id);

export function jobProgress(job) {
  const within = job.total_bytes ? job.done_bytes / job.total_bytes : 0;
  const step = job.steps.length > 1 && `step ${job.step + 1} of ${job.steps.length}`;
  return h("div.progress",
    h("p", joined(`The ${nameOf(job)} is under way on ${job.node}`, step, job.doing, job.error)),
    bar((job.step + within) / job.steps.length, "active"),
  );
}

/** What the owner must know on each of the project's tabs. */
export function dataNotices(page, project, rights) {
  if (!hasData(project)) return [];
  const session = latest(`sessions/${project.name}`, PERIOD_MS).value;
  // The line of the mirror shows a conversion, and its failure.
  const last = session?.jobs.at(-1);
  const job = isConversion(page, project, last) ? undefined : last;
  const setAside = (session && latest(`sessions/${project.name}/failover`, 5 * PERIOD_MS).value?.set_aside) ?? [];
  const writes = setAside.map((it) => `writes from ${date(it.from_at_ms)} to ${clock(it.until_at_ms)} are only ${it.point ? `in the backup ${it.point}` : `on ${it.node}`}`);
  return [
    job?.running && job.kind !== "point" && h("div.notice.active", jobProgress(job)),
    job?.error && !job.running && notice("bad", `the last ${nameOf(job)} has failed: ${job.error}`),
    notice("warning", writes.join("; "), rights.may_restore && acceptButton(project.name)),
  ];
}

function failoverWords(failover) {
  if (!failover) return "By hand";
  const how = failover.max_loss_ms ? `loses up to ${exactly(failover.max_loss_ms)}` : "to a mirror that is in sync";
  return `Automatic, ${how}${failover.guarded ? "" : "; suspended at present"}`;
}

function protection(project, { schedule, failover, backup, unprotected }) {
  const offsite = backup.offsite;
  return card("protection", "Protection", "",
    notice("warning", unprotected && `${unprotected.what.replace(/^.*?: /, "")}; run \`${unprotected.hint}\``),
    h("dl",
      fact("Schedule", schedule ? `Every ${exactly(schedule.every_ms)}, kept for ${exactly(schedule.keep_ms)}` : "None"),
      fact("Failover", failoverWords(failover)),
      fact("Outside the fleet", offsite?.point ? `In ${offsite.target}, ${span(offsite.age_ms)} old` : "No copy"),
      fact("Data", Object.entries(project.data).map((pair) => pair.join(" on ")).join(", ")),
    ),
  );
}

/** `failover`: the incident's job for this project. A restore would need the host that is away. */
function pointRow(project, point, rights, failover, mirror) {
  const holders = point.holders.map((it) => `${it.node}${!it.responds ? " (away)" : it.state === "copying" ? " (copying)" : ""}`);
  const isUsable = rights.may_restore && !point.damaged;
  return {
    key: point.id,
    title: date(point.taken_at_ms),
    state: point.damaged ? ["damaged", "bad"] : point.pinned && ["pinned", "active"],
    about: [joined(point.label, capital(REASONS[point.reason] ?? point.reason), bytes(point.bytes), `on ${holders.join(", ")}`, point.id)],
    side: `${span(point.age_ms)} ago`,
    buttons: isUsable && [
      downloadButton(project.name, point.id),
      failover ? failOverButton(project.name, { ...failover, point: point.id }, mirror) : restoreButton(project.name, point.id),
    ],
  };
}

export function backups(page, project, rights) {
  if (!hasData(project)) return card("backups", "Backups", "", empty("This project has no data, so it needs no backup."));
  const session = latest(`sessions/${project.name}`, PERIOD_MS).value;
  const { value: points = [], error } = latest(`sessions/${project.name}/points`, PERIOD_MS);
  const job = session?.jobs.at(-1);
  const shown = points.slice(unfolded === project.name ? 0 : -POINTS_SHOWN).reverse();
  const unfold = () => {
    unfolded = project.name;
    redraw();
  };
  const failover = page.incident?.projects.find((it) => it.name === project.name)?.job;
  const switched = session?.jobs.findLast((it) => SWITCHES.includes(it.kind));
  const canUndo = session?.retained.some((volume) => !awayHosts(page).includes(volume.node));
  const buttons = h("div.buttons",
    rights.may_restore && canUndo && undoButton(project.name, isConversion(page, project, switched) ? "conversion" : switched?.kind ?? "last switch"),
    rights.may_take_points && backUpButton(project.name),
  );
  return [
    session && protection(project, session),
    card("backups", "Backups", buttons,
      error?.status !== 404 && notice("warning", error?.message),
      job?.running && job.kind === "point" && jobProgress(job),
      shown.length ? rows(shown.map((point) => pointRow(project, point, rights, failover, mirrorOf(page, project)))) : empty("No backup yet."),
      shown.length < points.length && h("button", { onclick: unfold }, `Show all ${count(points.length, "backup")}`),
    ),
  ];
}
