"""The ratios beside other programs: each benchmark adds its own to ratios.json, and all become one table and one plot.

The files are in bench/, or in the folder in LONGSHORE_BENCH_OUT.
"""

import dataclasses
import html
import json
import math
import os
import statistics
from collections.abc import Sequence
from pathlib import Path

FOLDER = Path(os.environ.get("LONGSHORE_BENCH_OUT", "bench"))
# In pixels: where equal speed is, the width of a factor of two, and the height of a row.
EQUAL_X, DOUBLING, ROW = 640, 70, 24


@dataclasses.dataclass
class Ratio:
    name: str
    peer: str
    unit: str
    ours: float
    theirs: float
    ratio: float

    def speed(self) -> float:
        return 1 / self.ratio if self.unit == "s" else self.ratio

    def row(self) -> str:
        ours, theirs = (f"{it:,.{2 if self.unit == 's' else 0}f} {self.unit}" for it in (self.ours, self.theirs))
        return f"| {self.name} | {ours} | {self.peer}: {theirs} | {self.speed():.2f} |"


def plot(ratios: Sequence[Ratio]) -> str:
    bottom = ROW * (len(ratios) + 2)
    shapes = [f'<text x="{EQUAL_X}" y="20" text-anchor="middle">Speed of Longshore, as a multiple of the other program\'s</text>']
    for doublings in range(-3, 4):
        x = EQUAL_X + DOUBLING * doublings
        shapes.append(f'<path d="M{x} {ROW + 8}V{bottom - 8}" stroke="{"#e4e4e4" if doublings else "#444"}"/>')
        shapes.append(f'<text x="{x}" y="{bottom + 8}" text-anchor="middle">{2**doublings}</text>')
    for at, ratio in enumerate(ratios, 2):
        y, length = ROW * at, round(DOUBLING * math.log2(ratio.speed()))
        shapes.append(f'<text x="10" y="{y + 4}">{html.escape(ratio.name)} <tspan fill="#666">({ratio.peer})</tspan></text>')
        shapes.append(f'<path d="M{EQUAL_X} {y}h{length}" stroke-width="14" stroke="{"#2166ac" if length > 0 else "#d6803c"}"/>')
        shapes.append(f'<text x="{EQUAL_X + max(length, 0) + 6}" y="{y + 4}">{ratio.speed():.2f}</text>')
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="900" height="{bottom + 20}" font-family="sans-serif" font-size="13">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *shapes, "</svg>\n"])


def record(name: str, peer: str, unit: str, rounds: Sequence[Sequence[float]], target: float) -> bool:
    """Each round has Longshore's figure and the peer's. Returns whether the median of their ratios meets the target."""
    ours, theirs, ratios = zip(*((it[0], it[1], it[0] / it[1]) for it in rounds), strict=True)
    new = Ratio(name, peer, unit, statistics.median(ours), statistics.median(theirs), statistics.median(ratios))
    print(f"  {new.row()} ratio {new.ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f}), asked {target}", flush=True)
    FOLDER.mkdir(parents=True, exist_ok=True)
    file = FOLDER / "ratios.json"
    known = [Ratio(**it) for it in json.loads(file.read_text())] if file.exists() else []
    known = list({it.name: it for it in [*known, new]}.values())
    file.write_text(json.dumps([dataclasses.asdict(it) for it in known], indent=1))
    rows = ["| What | Longshore | Beside | Times as fast |", "|---|---|---|---|", *(it.row() for it in known), ""]
    (FOLDER / "ratios.md").write_text("\n".join(rows))
    (FOLDER / "ratios.svg").write_text(plot(known))
    return new.ratio <= target if unit == "s" else new.ratio >= target
