// Says for each host what its loss would cost.

import { count, set, span } from "./dom.js";
import { call } from "./login.js";

/** The node asks all groups and hosts for it. */
const PERIOD_MS = 15000;
const TONES = { findings: "bad", unknown: "warning", safe: "plain" };

let nextAt = 0;
let forecasts = new Map();

function cost({ projects, findings, lost_groups, verdict }) {
  const those = (is) => projects.filter(is).map((one) => one.name);
  const say = (names, one, many) => names.length && (names.length > 1 ? `${count(names.length, "project")} ${many}` : `${names[0]} ${one}`);
  const most = (value) => Math.max(0, ...projects.map((one) => value(one) ?? 0));
  const [down, loss] = [span(most((one) => one.down_ms?.[1])), most((one) => one.loss_ms)];
  const parts = [
    lost_groups.length && "no majority",
    say(those((one) => one.loses_all.length), "loses data for good", "lose data for good"),
    say(those((one) => one.comeback === "when_you_act"), "stays down", "stay down"),
    say(those((one) => one.comeback === "perhaps"), "may stay down", "may stay down"),
    say(those((one) => one.comeback === "by_itself"), `is back in about ${down}`, `are back in about ${down}`),
    loss && `${span(loss)} of writes are lost`,
    findings.some((one) => one.kind === "no-room") && "too little room",
    findings.some((one) => one.kind === "no-address") && "no floating address",
    verdict === "unknown" && "not all is known",
  ];
  return `If it dies: ${parts.filter(Boolean).join("; ") || "nothing stops"}.`;
}

export function drawCost(item) {
  const [line, forecast] = [item.querySelector(".cost"), forecasts.get(item.dataset.key)];
  line.hidden = !forecast || item.classList.contains("away");
  if (line.hidden) return;
  set(line, cost(forecast));
  line.className = `cost ${TONES[forecast.verdict]}`;
  line.title = [line.textContent, ...forecast.findings.map((one) => one.what), `longshore what-if dies ${item.dataset.key}`].join("\n");
}

export async function refreshCosts() {
  if (Date.now() < nextAt) return;
  nextAt = Infinity;
  try {
    const report = await (await call("what-if?brief=true", { signal: AbortSignal.timeout(PERIOD_MS) })).json();
    forecasts = new Map(report.forecasts.filter((one) => !one.zone).map((one) => [one.hosts[0], one]));
  } catch {
    // An old answer could call a host safe.
    forecasts.clear();
  }
  document.querySelectorAll(".host").forEach(drawCost);
  nextAt = Date.now() + PERIOD_MS;
}
