// The buttons. Each asks first, names what it costs, and then calls the API.

import { expireAnswers, send } from "./api.js";
import { $, h, redraw, render, withCommands } from "./dom.js";
import { notice } from "./parts.js";
import { atMost, date } from "./words.js";

const RESULT_SHOWN_MS = 8000;

/** The labels and projects of the actions that are under way. */
const busy = new Set();
let result = null;

/** Resolves to whether the user agrees. `promise` is a statement that the user must tick. */
function ask({ title, loss, lines = [], promise, verb }) {
  const dialog = $("dialog");
  dialog.replaceChildren();
  render(dialog, [
    h("form", { method: "dialog" },
      h("h2", { id: "question" }, title),
      notice("bad", loss),
      lines.filter(Boolean).map((line) => h("p", withCommands(line))),
      promise && h("label.promise", h("input", { type: "checkbox", required: "" }), promise),
      h("div.buttons",
        h("button", { value: "", formnovalidate: "", autofocus: "" }, "Cancel"),
        h("button", { value: "yes", tone: loss ? "danger" : "primary" }, verb),
      ),
    ),
  ]);
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => resolve(dialog.returnValue === "yes");
  });
}

/** `act` resolves to a sentence for the user, or to nothing if the user has cancelled. */
function button(project, label, act, tone) {
  const key = `${project} ${label}`;
  const onclick = async () => {
    busy.add(key);
    result = null;
    redraw();
    result = await act().then(
      (text) => text && { text, tone: "good", until: Date.now() + RESULT_SHOWN_MS },
      (error) => ({ text: error.message, tone: "bad", until: Infinity }),
    );
    busy.delete(key);
    expireAnswers(project);
    redraw();
  };
  return h("button", { onclick, tone, disabled: busy.has(key) }, label);
}

/** What the last action has done. An error stays until it is closed. */
export function lastResult() {
  const close = () => {
    result = null;
    redraw();
  };
  return h("div", { id: "result", role: "status" },
    result?.until > Date.now() && notice(result.tone, result.text, h("button", { onclick: close }, "Close")),
  );
}

const hasBegun = (deploy) => [`Deploy ${deploy.revision} has begun`, ...deploy.notes].join("; ");

export const restartButton = (project, service) =>
  button(project, "Restart", async () => {
    const question = { title: `Restart ${service}?`, lines: [`${project} gets new containers for this service.`], verb: "Restart" };
    return (await ask(question)) && hasBegun(await send(`projects/${project}/restart`, { services: [service] }));
  });

export const rollBackButton = (project, to) =>
  button(project, "Roll back", async () => {
    const question = { title: `Return ${project} to deploy ${to}?`, lines: ["Its data stays as it is."], verb: "Roll back" };
    return (await ask(question)) && hasBegun(await send(`projects/${project}/rollback`, { to }));
  });

export const runButton = (project, service) =>
  button(project, "Run now", async () => {
    if (!(await ask({ title: `Run ${service} of ${project} now?`, verb: "Run now" }))) return null;
    return `Run ${(await send(`projects/${project}/run`, { service })).number} has begun`;
  });

export const backUpButton = (project) =>
  button(project, "Back up now", async () => {
    await send(`sessions/${project}/job`, { kind: "point" });
    return `The backup of ${project} has begun`;
  }, "primary");

/** The browser fetches the file itself, so that it goes to disk and not through this page. */
export const downloadButton = (project, point) =>
  button(project, "Download", async () => {
    const { secret } = await send("dashboard/download", { point });
    Object.assign(document.createElement("a"), { href: `../v1/dashboard/download?pass=${secret}`, download: "" }).click();
    return "The download has begun. The file is a tar, and is not encrypted";
  });

const lossOf = ({ point }) =>
  `All writes since ${date(point.taken_at_ms)} are lost: up to ${atMost(point.age_ms)}.`;

const discardsOf = (plan) => plan.discards.map((what) => `It also discards: ${what}.`);

/** The node plans the job first, so that the question names what this very job costs. */
async function beginJob(project, job, questionOf) {
  const path = `sessions/${project}/job`;
  const plan = await send(path, { ...job, dry_run: true });
  if (!(await ask(questionOf(plan)))) return null;
  const force = job.kind === "restore" && plan.discards.length > 0;
  const point = job.kind === "undo" ? undefined : plan.point?.id;
  const begun = await send(path, { ...job, point, force });
  const refusals = begun.along.filter((other) => other.refusal).map((other) => `${other.session} stays: ${other.refusal}`);
  return [`The ${job.kind} of ${project} has begun`, ...refusals].join("; ");
}

export const restoreButton = (project, point) =>
  button(project, "Restore", () => beginJob(project, { kind: "restore", point }, (plan) => ({
    title: `Restore ${project}?`,
    loss: lossOf(plan),
    lines: [...discardsOf(plan), `${project} stops for a moment. Its present data stays on ${plan.to} for a while, so you can undo this.`],
    verb: "Restore",
  })));

/** `kind`: that of the job that has replaced the data. */
export const undoButton = (project, kind) =>
  button(project, `Undo the ${kind}`, () => beginJob(project, { kind: "undo" }, (plan) => ({
    title: `Return ${project} to its earlier data?`,
    loss: `All writes since the ${kind} are set aside.`,
    lines: [...discardsOf(plan), `${project} then runs on ${plan.to}.`],
    verb: "Undo",
  })));

/** A plan without a point goes to the mirror. The first of its discards says which writes that has. */
function costOfFailover(project, plan, mirror) {
  if (!plan.point) {
    const [writes, ...discards] = plan.discards;
    return { loss: `The mirror on ${writes}.`, lines: [`${project} starts on ${plan.to} from its mirror.`, ...discardsOf({ discards })] };
  }
  const isMirrorNewer = mirror?.whole_until_ms > plan.point.taken_at_ms;
  return {
    loss: lossOf(plan),
    lines: [
      `${project} starts on ${plan.to} from its backup. The newer writes stay only on ${plan.from}.`,
      isMirrorNewer && `This gives up its mirror on ${mirror.mirror}, which has every write until ${date(mirror.whole_until_ms)}.`,
      ...discardsOf(plan),
    ],
  };
}

export const failOverButton = (project, job, mirror) =>
  button(project, "Fail over", () => beginJob(project, job, (plan) => {
    const { loss, lines } = costOfFailover(project, plan, mirror);
    const along = plan.along.map((other) => (other.refusal ? `${other.session} stays: ${other.refusal}.` : `${other.session} goes along, with a failover of its own.`));
    return {
      title: `Fail ${project} over to ${plan.to}?`,
      loss,
      lines: [...lines, ...along],
      promise: job.confirmed_off && `I have made sure that ${plan.from} is off. Otherwise ${project} would run twice.`,
      verb: "Fail over",
    };
  }), "danger");

export const acceptButton = (project) =>
  button(project, "Accept the loss", async () => {
    const question = { title: "Accept the loss of these writes?", lines: ["The warning ends. Nothing is deleted."], verb: "Accept" };
    if (!(await ask(question))) return null;
    await send(`sessions/${project}/failover`, { accept: true }, { method: "PATCH" });
    return "The loss is accepted";
  });
