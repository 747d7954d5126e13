// Charts of a project's processor, memory and requests.

import { latest } from "./api.js";
import { h, redraw } from "./dom.js";
import { notice } from "./parts.js";
import { bytes, clock, rounded } from "./words.js";

/** Hosts measure every 15 s, and the node asks all of them. */
const PERIOD_MS = 15000;
/** A young project fills the width with this many steps. */
const STEPS_MIN = 10;
const MIB = 2 ** 20;

const decimalTop = (value) => [1, 2, 4, 6, 10].map((factor) => factor * 10 ** Math.floor(Math.log10(value))).find((top) => top >= value);

/** `top`: a round number for the upper end of the axis. */
const MEASURES = [
  { name: "Processor", of: (it) => it.processors * 100, text: (it) => `${rounded(Math.round(it * 10) / 10)} %`, top: (it) => decimalTop(Math.max(it, 1)), unit: "of one core" },
  { name: "Memory", of: (it) => it.memory_bytes, text: bytes, top: (it) => 2 ** Math.ceil(Math.log2(Math.max(it, MIB))), unit: "" },
  { name: "Requests", of: (it) => it.requests_per_s, text: rounded, top: (it) => decimalTop(Math.max(it, 1)), unit: "a second" },
];

let chosenSpan = "hour";
/** Where the pointer is, from 0 to 1. All charts show that moment. */
let pointer = null;

export const usageOf = (project, span = "hour") => latest(`projects/${project}/usage?span=${span}`, PERIOD_MS);

/** `points`: each is `[x, y]` from 0 to 1, or `null` for a gap. */
export function plot(points) {
  const stretches = [[]];
  for (const point of points) {
    if (point) stretches.at(-1).push([(point[0] * 100).toFixed(2), (100 - point[1] * 100).toFixed(2)]);
    else stretches.push([]);
  }
  const drawn = stretches.filter((stretch) => stretch.length);
  const line = (stretch) => `M${stretch.join("L")}h0.01`;
  const area = (stretch) => `${line(stretch)}V100H${stretch[0][0]}Z`;
  return h("svg.plot", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    h("path.area", { d: drawn.map(area).join("") }),
    h("path.line", { d: drawn.map(line).join("") }),
  );
}

/** The time axis ends now, so that a project that has stopped shows a gap. */
function timeAxis({ samples, step_ms }) {
  const last = samples.at(-1)?.at_ms ?? 0;
  const end = Date.now() - last > 3 * step_ms ? Date.now() : last;
  const start = Math.min(samples[0]?.at_ms ?? end, end - STEPS_MIN * step_ms);
  return { start, end, isCurrent: end === last, x: (sample) => (sample.at_ms - start) / (end - start) };
}

function pointsOf({ samples, step_ms }, axis, measure, top) {
  return samples.flatMap((sample, at) => {
    const point = [axis.x(sample), measure.of(sample) / top];
    return at && sample.at_ms - samples[at - 1].at_ms > step_ms ? [null, point] : [point];
  });
}

const topOf = (usage, measure) => measure.top(Math.max(0, ...usage.samples.map(measure.of)) * 1.1);

function chart(usage, measure, hint) {
  const axis = timeAxis(usage);
  const top = topOf(usage, measure);
  const distance = (sample) => Math.abs(axis.x(sample) - pointer);
  const pointed = pointer !== null && usage.samples.reduce((best, it) => (best && distance(best) < distance(it) ? best : it), null);
  const shown = pointed || (axis.isCurrent && usage.samples.at(-1));
  const point = (event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    pointer = event.type === "pointerleave" ? null : (event.clientX - left) / width;
    redraw();
  };
  const place = pointed && { left: `${axis.x(pointed) * 100}%`, "--height": `${(measure.of(pointed) / top) * 100}%` };
  return h("figure.card.chart", { key: measure.name, tone: measure.name.toLowerCase() },
    h("figcaption",
      h("span.soft", measure.name),
      h("p", h("b", shown && !hint ? measure.text(measure.of(shown)) : "–"), h("span.soft", pointed ? `at ${clock(pointed.at_ms)}` : measure.unit)),
    ),
    hint ? h("p.empty", hint) : [
      h("div.scale", [top, top / 2, 0].map((value) => h("span", value ? measure.text(value) : "0"))),
      h("div.canvas", { onpointermove: point, onpointerleave: point }, plot(pointsOf(usage, axis, measure, top)), place && h("i", { style: place })),
      h("div.times", [axis.start, (axis.start + axis.end) / 2, axis.end].map((ms) => h("span", clock(ms).slice(0, 5)))),
    ],
  );
}

export function charts(project) {
  const { value: usage = { samples: [], step_ms: 1 }, error } = usageOf(project.name, chosenSpan);
  const hasDomain = project.services.some((service) => service.urls?.length);
  const hintOf = (measure) => {
    if (measure.name === "Requests" && !hasDomain) return "Requests are counted for services with a domain.";
    return usage.samples.length ? "" : "No samples yet. Hosts take one every 15 s.";
  };
  const choice = (span, label) => {
    const onclick = () => {
      chosenSpan = span;
      redraw();
    };
    return h("button", { onclick, "aria-pressed": String(span === chosenSpan) }, label);
  };
  return h("section", { id: "charts", key: "charts" },
    h("header", h("h2", "Usage"), h("div.choices", choice("hour", "Hour"), choice("day", "Day"))),
    notice("warning", error?.message ?? (usage.silent?.length && `the charts lack ${usage.silent.join(", ")}: no answer`)),
    h("div.charts", MEASURES.map((measure) => chart(usage, measure, hintOf(measure)))),
  );
}

/** Small charts of processor and memory, for a project's card. */
export function sparklines(project) {
  const usage = usageOf(project).value ?? { samples: [], step_ms: 1 };
  const axis = timeAxis(usage);
  return h("div.sparks", MEASURES.slice(0, 2).map((measure) =>
    h("div", { tone: measure.name.toLowerCase() },
      h("p", h("span.soft", measure.name), h("b", axis.isCurrent ? measure.text(measure.of(usage.samples.at(-1))) : "–")),
      plot(pointsOf(usage, axis, measure, topOf(usage, measure))),
    ),
  ));
}
