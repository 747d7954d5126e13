// A project's output: the saved lines, also of containers that are gone, and then new ones.

import { call } from "./api.js";
import { $, h, redraw } from "./dom.js";
import { hostColour } from "./hosts.js";
import { empty, notice } from "./parts.js";
import { clock, count } from "./words.js";

const TAIL = 200;
const LINES_MAX = 2000;
const LINE_BYTES_MAX = 4000;
/** A container can write faster than a page can be drawn. */
const DRAW_PAUSE_MS = 250;
const RETRY_MS = 3000;
const TERMINAL_CODES = /\u001b\[[\d;?]*[A-Za-z]|[\u0000-\u0008\u000b-\u001f\u007f\u202a-\u202e\u2066-\u2069]/g;

/** The shown project, with its `lines` by key, its filter, and the `stream` that reads them. */
let log = {};

/** A browser has only six connections to a node, for all its tabs. */
export function closeLogs() {
  log.stream?.abort();
  log.stream = null;
}

function keepNewest(own) {
  const sorted = [...own.lines.values()].sort((one, other) => (one.time < other.time ? -1 : Number(one.time > other.time)));
  own.lines = new Map(sorted.slice(-LINES_MAX).map((line) => [line.key, line]));
}

function addLine(own, container, raw) {
  const whole = new TextDecoder().decode(Uint8Array.from(raw.slice(0, LINE_BYTES_MAX), (it) => it.charCodeAt(0)));
  const [, time, text] = whole.match(/^(\S*) ?(.*)$/s);
  // Both requests bring the last lines.
  const key = `${time} ${container} ${text.trimEnd().slice(0, 40)}`;
  if (own.lines.has(key)) return;
  own.lines.set(key, { key, time, container, text: text.replace(TERMINAL_CODES, "") });
  if (own.lines.size > 2 * LINES_MAX) keepNewest(own);
  own.timer ??= setTimeout(() => {
    own.timer = null;
    redraw();
  }, DRAW_PAUSE_MS);
}

async function read(own, path, signal) {
  const reader = (await call(path, { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  const unfinished = new Map();
  for (let rest = "", piece; !(piece = await reader.read()).done; ) {
    const items = (rest + piece.value).split("\n");
    rest = items.pop();
    for (const { container, stream, data = "", error } of items.map((item) => JSON.parse(item))) {
      if (error) throw new Error(error.message);
      const lines = ((unfinished.get(container + stream) ?? "") + atob(data)).split("\n");
      unfinished.set(container + stream, lines.pop().slice(0, LINE_BYTES_MAX));
      for (const line of lines) addLine(own, container, line);
    }
  }
}

async function follow(own) {
  const stream = new AbortController();
  own.stream = stream;
  const query = `tail=${TAIL}&timestamps=true`;
  const paths = [`projects/${own.project}/logs?${query}`, `containers/project:${own.project}/logs?follow=true&${query}`];
  const [saved] = await Promise.allSettled(paths.map((path) => read(own, path, stream.signal)));
  if (stream.signal.aborted) return;
  // The second fails while no container runs, which the page shows already.
  Object.assign(own, { stream: null, error: saved.reason?.message, retryAt: Date.now() + RETRY_MS });
}

function lineOf(line, containers) {
  const ms = Date.parse(line.time);
  // The same description again, so that the page leaves the line alone.
  line.description ??= h("div", { key: line.key },
    h("time", Number.isNaN(ms) ? line.time : clock(ms)),
    h("b", { style: { "--colour": hostColour(containers.indexOf(line.container)) } }, line.container),
    h("span", line.text),
  );
  return line.description;
}

export function logs(project) {
  if (log.project !== project.name) {
    closeLogs();
    log = { project: project.name, lines: new Map(), containers: [], container: "", search: "", retryAt: 0 };
  }
  // A stream has only the containers that ran when it began.
  const running = JSON.stringify(project.services.map((service) => service.containers));
  if (running !== log.running) closeLogs();
  log.running = running;
  if (!log.stream && Date.now() >= log.retryAt) follow(log);

  keepNewest(log);
  const all = [...log.lines.values()];
  log.containers = [...new Set([...log.containers, ...all.map((line) => line.container)])];
  const isWanted = (line) => [line.container, ""].includes(log.container) && line.text.toLowerCase().includes(log.search.toLowerCase());
  const shown = all.filter(isWanted);
  const filterBy = (field) => (event) => {
    log[field] = event.target.value;
    redraw();
  };
  const box = $("#output");
  if (!box || box.scrollTop + box.clientHeight >= box.scrollHeight - 20) {
    queueMicrotask(() => $("#output")?.scrollTo(0, $("#output").scrollHeight));
  }
  const option = (name) => h("option", { key: name, value: name, selected: name === log.container }, name || "All containers");
  return h("section.card", { id: "logs", key: `logs of ${project.name}` },
    h("header",
      h("select", { onchange: filterBy("container"), "aria-label": "Container" }, ["", ...log.containers].sort().map(option)),
      h("input", { type: "search", oninput: filterBy("search"), value: log.search, placeholder: "Search", "aria-label": "Search" }),
      h("span.soft", count(shown.length, "line")),
    ),
    notice("warning", log.error),
    h("div", { id: "output", tabindex: 0, role: "log", "aria-live": "off" },
      shown.length ? shown.map((line) => lineOf(line, log.containers)) : empty(all.length ? "No line matches." : "No output yet."),
    ),
  );
}
