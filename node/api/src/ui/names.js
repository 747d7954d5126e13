// Each host name with its certificate and the requests of its last minute.

import { latest } from "./api.js";
import { h } from "./dom.js";
import { card, notice, rows, siteLink } from "./parts.js";
import { count, joined, span } from "./words.js";

/** The node asks all hosts for it. */
const PERIOD_MS = 5000;
const TONES = { expired: "bad", missing: "bad", expires: "warning", valid: "good", off: "plain" };

function nameRow(name) {
  const left = name.certificate?.expires_at_ms - Date.now();
  const certificate = left > 0 ? `${name.certificate.issuer}, ${span(left)} left` : null;
  return {
    key: name.name,
    title: siteLink(name.url, name.name),
    state: [name.tls === "off" ? "no TLS" : `TLS ${name.tls}`, TONES[name.tls]],
    about: [`${name.project}/${name.services.join(", ")}${name.paused ? " (paused)" : ""}`, name.error ?? h("small", certificate)],
    side: [
      name.errors > 0 && h("b.state.bad", `${count(name.errors, "error")} · `),
      joined(count(name.requests, "request"), name.latency_us && `${(name.latency_us / 1000).toFixed(1)} ms`),
    ],
  };
}

/** `project`: only its names. */
export function names(project) {
  const { value, error } = latest("ingress", PERIOD_MS);
  if (error) return card("names", "Domains", "", notice("warning", error.message));
  const shown = value?.names.filter((name) => !project || name.project === project) ?? [];
  if (!shown.length) return null;
  const { settings, silent } = value;
  const isFaulty = (name) => Boolean(name.errors || name.error);
  const about = joined(
    settings.float && `${settings.float} is on ${settings.holder ?? "no host"}`,
    `requests of the last minute${silent.length ? `, without ${count(silent.length, "silent host")}` : ""}`,
  );
  return card("names", "Domains", about, rows(shown.sort((one, other) => isFaulty(other) - isFaulty(one)).map(nameRow)));
}
