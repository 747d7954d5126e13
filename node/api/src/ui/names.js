// Draws each host name with its certificate and the requests of its last minute.

import { $, count, digits, make, set, setWithCommands, span, sync } from "./dom.js";
import { call } from "./login.js";

/** The node asks all hosts for it. */
const PERIOD_MS = 5000;
const TONES = { expired: "bad", missing: "bad", expires: "warning", valid: "good", off: "plain" };

let nextAt = 0;

function createRow() {
  const row = make("tr");
  row.append(...Array.from({ length: 6 }, () => make("td")));
  row.children[0].append(Object.assign(make("a"), { rel: "noreferrer" }));
  row.children[2].append(make("span"), " ", make("span", "soft"));
  return row;
}

function updateRow({ children: [{ firstChild: link }, service, { children: [state, about] }, requests, errors, latency] }, one) {
  const left = one.certificate?.expires_at_ms - Date.now();
  set(link, one.name);
  if (!one.name.startsWith("*")) link.href = one.url;
  set(service, `${one.project}/${one.services.join(", ")}${one.paused ? " (paused)" : ""}`);
  set(state, left > 0 ? `${span(left)} left` : one.tls);
  state.className = `state ${TONES[one.tls]}`;
  setWithCommands(about, one.error ?? one.certificate?.issuer ?? "");
  set(requests, digits(one.requests));
  set(errors, digits(one.errors));
  errors.className = one.errors ? "result bad" : "";
  set(latency, one.latency_us ? `${(one.latency_us / 1000).toFixed(1)} ms` : "–");
}

function draw({ names, settings, silent }) {
  const isFaulty = (one) => Boolean(one.errors || one.error);
  const notes = [
    settings.float && `${settings.float} is on ${settings.holder ?? "no host"}`,
    `requests of the last minute${silent.length ? `, without ${count(silent.length, "silent host")}` : ""}`,
  ];
  $("#names").hidden = names.length === 0;
  set($("#names small"), notes.filter(Boolean).join(" · "));
  sync($("#names tbody"), names.sort((one, other) => isFaulty(other) - isFaulty(one)), (one) => one.name, createRow, updateRow);
}

export async function refreshNames() {
  if (Date.now() < nextAt) return;
  nextAt = Infinity;
  try {
    draw(await (await call("ingress", { signal: AbortSignal.timeout(3 * PERIOD_MS) })).json());
  } catch (error) {
    set($("#names small"), `not current: ${error.message}`);
  }
  nextAt = Date.now() + PERIOD_MS;
}
