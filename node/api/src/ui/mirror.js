// A project's mirror: its state in a line, and a card with its hosts and the remedy.

import { h, withCommands } from "./dom.js";
import { bar, card, fact, icon, notice } from "./parts.js";
import { mirrorOf, mirrorState } from "./state.js";
import { bytes, capital, date } from "./words.js";

/** For the project's card and title. It has a bar while data is being copied. */
export function mirrorLine(page, project) {
  const mirror = mirrorOf(page, project);
  if (!mirror) return null;
  const [text, tone] = mirrorState(mirror);
  return h("p.mirror", { tone }, icon("mirror"), h("span", withCommands(text), mirror.percent !== null && bar(mirror.percent / 100, tone)));
}

/** What the owner must do for it. An incident has the command for its projects. */
export function mirrorNotices(page, project) {
  const mirror = mirrorOf(page, project);
  if (!mirror) return [];
  const isInIncident = page.incident?.projects.some((it) => it.name === project.name);
  const needsOwner = mirror.hint && !mirror.pending && !isInIncident;
  return [
    needsOwner && notice(mirrorState(mirror)[1], `for its mirror: ${mirror.hint}`),
    notice("warning", mirror.cannot_grow && `its mirrored image cannot grow: ${mirror.cannot_grow}`),
  ];
}

export function mirrorCard(page, project) {
  const mirror = mirrorOf(page, project);
  if (!mirror) return null;
  const since = mirror.since_ms ? `, since ${date(mirror.since_ms)}` : "";
  return card("mirror", "Mirror", "experimental",
    h("dl",
      fact("State", capital(mirror.state.replaceAll("_", " ")) + since),
      fact("Runs on", mirror.home),
      fact("Second copy", mirror.mirror ?? "None"),
      mirror.size_bytes !== null && fact("Image", `${bytes(mirror.size_bytes)} on each host`),
    ),
  );
}
