// Says what has no copy outside the fleet, and when a restore of the rest was last proved.

import { $, count, make, setWithCommands, span, sync } from "./dom.js";

const NAMES_SHOWN = 10;
const ADD_TARGET = "longshore target add vault s3://BUCKET/PREFIX --credentials-file FILE";

function listed(names) {
  const more = names.length - NAMES_SHOWN;
  return names.slice(0, NAMES_SHOWN).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

function lines({ has_target, without_copy, with_copy, oldest_ms, unproved, proved_within_ms }) {
  const copied = `${count(with_copy, "project")}, at most ${span(oldest_ms)} old`;
  return [
    without_copy.length && ["warning", `No copy: ${listed(without_copy)}`, `run \`${has_target ? "longshore target ls" : ADD_TARGET}\``],
    unproved.length && ["warning", copied, `no restore is proved of ${listed(unproved)}; run \`longshore target drill ${unproved[0]}\``],
    with_copy && !unproved.length && ["good", copied, `a restore of each was proved within ${span(proved_within_ms)}`],
  ].filter(Boolean);
}

export function drawCopies(status) {
  const all = lines(status);
  $("#copies").hidden = all.length === 0;
  const create = () => {
    const item = make("li");
    item.append(make("b"), make("span"));
    return item;
  };
  sync($("#copies ul"), all, ([, what]) => what, create, (item, [tone, ...texts]) => {
    item.className = tone;
    texts.forEach((text, at) => setWithCommands(item.children[at], text));
  });
}
