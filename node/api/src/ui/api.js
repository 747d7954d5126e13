// Requests to the API, and the secret that they carry. It is in a header and never in a cookie, so
// no other site can make the browser send it. It goes with the tab.

import { redraw } from "./dom.js";

const READ_TIMEOUT_MS = 15000;
/** An answer that no page has asked for in this time is too old to show. */
const UNUSED_MS = 60000;

const answers = new Map();

/** Throws an error with the node's message, hint and status. */
export async function call(path, { json, secret = sessionStorage.getItem("token"), headers = {}, ...options } = {}) {
  if (secret) headers.Authorization = `Bearer ${secret}`;
  if (json) headers["Content-Type"] = "application/json";
  const change = json ? { method: "POST", body: JSON.stringify(json) } : {};
  const reply = await fetch(`../v1/${path}`, { cache: "no-store", headers, ...change, ...options }).catch(() => {
    throw new Error("this node does not answer");
  });
  if (reply.status < 400) return reply;
  const { message, hint } = await reply.json();
  throw Object.assign(new Error(hint ? `${message}; ${hint}` : message), { status: reply.status });
}

export const send = async (path, json, options) => (await call(path, { json, ...options })).json();

async function refresh(path, answer, periodMs) {
  answer.dueAt = Infinity;
  try {
    answer.value = await send(path, undefined, { signal: AbortSignal.timeout(READ_TIMEOUT_MS) });
    answer.error = undefined;
  } catch (error) {
    // An old answer could call a host safe, or offer a button.
    answer.value = undefined;
    answer.error = error;
  }
  answer.dueAt = Date.now() + periodMs;
  redraw();
}

/** The last `value` or `error` of a path. Asks again if that is due, so only what is drawn is read. */
export function latest(path, periodMs) {
  if (!answers.has(path)) answers.set(path, { dueAt: 0 });
  const answer = answers.get(path);
  answer.usedAt = Date.now();
  if (answer.dueAt <= Date.now()) refresh(path, answer, periodMs);
  return answer;
}

/** The next draw asks again, unless a request is under way. */
export function expireAnswer(path) {
  const answer = answers.get(path);
  if (answer?.dueAt < Infinity) answer.dueAt = 0;
}

/** After a change. Forecasts and charts are costly, and keep their pace. */
export function expireAnswers(project) {
  for (const path of answers.keys()) {
    if (path.split("/")[1] === project && !path.includes("/usage")) expireAnswer(path);
  }
}

export function forgetAnswers(unusedMs = UNUSED_MS) {
  for (const [path, answer] of answers) {
    if (Date.now() - answer.usedAt >= unusedMs) answers.delete(path);
  }
}

/** A role can be limited to some projects, so only the node knows what the user may do with one. */
export const rightsIn = (project) => latest(`projects/${project}/rights`, 10000).value ?? {};
