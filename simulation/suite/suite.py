"""Runs the fixed simulations of suite.toml, the scenarios and the regression plans. Start it in the repository's root.

Each change of the node gives a seed another course. If a seed no longer shows what it was chosen for, the next ones take its
place, in a fixed order and with a note. A violation without a planted bug always fails.
"""

import argparse
import json
import os
import sys
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from simulator import Failure, Run, Simulator

TABLE = Path("simulation/suite/suite.toml")
REGRESSIONS = Path("simulation/regressions")

# Returns the line to print.
Check = Callable[[], str]


class Suite:
    """The checks. Each raises Failure."""

    def __init__(self, simulator: Simulator, seeds_max: int) -> None:
        self.simulator = simulator
        self.seeds_max = seeds_max

    def candidates(self, first: Run) -> Iterator[Run]:
        return (replace(first, seed=first.seed + step) for step in range(self.seeds_max))

    def spoiled(self, name: str, why: str) -> Failure:
        renew = f"python3 -B simulation/suite/suite.py {self.simulator.program} --seeds-max 300 --only {name}"
        return Failure(f"{why} ({self.seeds_max} seeds tried)\n        find a new seed with: {renew}")

    def require_no_violation(self, run: Run) -> None:
        outcome = self.simulator.run(run)
        if outcome.verdict != "pass" and not outcome.shows_too_little:
            raise Failure(f"{outcome}\n        reproduce with: {self.simulator.program} run {run}")

    def passes(self, name: str, first: Run, twice: bool) -> str:
        for run in self.candidates(first):
            self.require_no_violation(run)
            outcome = self.simulator.run(run)
            if outcome.shows_too_little:
                continue

            if twice and self.simulator.run_again(run).result["trace"] != outcome.result["trace"]:
                raise Failure(f"two runs differ; compare the traces of: {self.simulator.program} run {run} --trace FILE")
            return ("passed twice with one trace" if twice else "passed") + self.note(first, run)
        raise self.spoiled(name, f"`{first}` shows too little: {self.simulator.run(first)}")

    def finds(self, name: str, first: Run) -> str:
        for run in self.candidates(first):
            if checker := self.simulator.run(run).objector:
                self.require_no_violation(replace(run, bug=None))
                return f"{checker} finds the planted bug" + self.note(first, run)
        raise self.spoiled(name, f"`{first}` does not find the bug")

    def note(self, first: Run, used: Run) -> str:
        if used == first:
            return ""
        place = first.options.removeprefix("--plan ") if first.options.startswith("--plan ") else TABLE
        return f'\n        SPOILED: `{first}` ends with "{self.simulator.run(first)}"; write seed {used.seed} into {place}'

    def checks(self, table: dict[str, Any], twice: bool) -> Iterator[tuple[str, Check]]:
        """Yields each check with the name of its profile, scenario, plan or bug."""
        for name, rows in table["profiles"].items():
            for row in rows:
                is_repeated = twice or (name in table["repeated"] and row == rows[0])
                yield name, partial(self.passes, name, Run.parse(f"--profile {name} {row}"), is_repeated)

        for name in (it["name"] for it in self.simulator.ask("scenarios")):
            yield name, partial(self.passes, name, Run(f"--scenario {name}", table["scenarios"].get(name, 1)), twice)

        for path in sorted(REGRESSIONS.glob("*.json")):
            plan = json.loads(path.read_text())
            run = Run(f"--plan {path}", plan["seed"])
            yield path.stem, partial(self.passes, path.stem, run, twice)
            if "finds" in plan:
                yield path.stem, partial(self.finds, path.stem, replace(run, bug=plan["finds"]))

        for name, row in table["bugs"].items():
            yield name, partial(self.finds, name, Run.parse(row, name))

    def plain_results(self) -> list[dict[str, Any]]:
        return [outcome.result for run, outcome in self.simulator.outcomes.items() if not run.bug]

    def every_checker_has_events(self) -> str:
        events: Counter[str] = Counter()
        for result in self.plain_results():
            events.update({it["checker"]: it["events"] for it in result["verified"]})
        if idle := sorted(name for name, count in events.items() if count == 0):
            look = f"{self.simulator.program} run --profile NAME --seed N --details"
            raise Failure(f"no event for {', '.join(idle)}\n        find a seed for {TABLE} with: {look}")
        return f"all {len(events)} have had events; the fewest: {listed(events.most_common()[-5:])}"

    def exemptions(self) -> str:
        uses: Counter[str] = Counter()
        for result in self.plain_results():
            for excused in result["excused"]:
                uses[excused["reason"]] += excused["uses"]
        return listed(sorted(uses.items())) or "none"


def listed(counts: list[tuple[str, int]]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts)


def run_checks(checks: list[tuple[str, Check]], jobs: int) -> list[str]:
    """Prints a line for each check, in their order. Returns the names of those that have failed."""
    failed = []
    pool = ThreadPoolExecutor(jobs)
    try:
        for name, future in [(name, pool.submit(check)) for name, check in checks]:
            try:
                print(f"    ok: {name}: {future.result()}", flush=True)
            except Failure as failure:
                print(f"    FAILED: {name}: {failure}", flush=True)
                failed.append(name)
    finally:
        pool.shutdown(cancel_futures=True)
    return failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator", help="longshore-sim with the feature `mutants`")
    parser.add_argument("--only", nargs="+", metavar="NAME", help="these profiles, scenarios, plans or bugs")
    parser.add_argument("--long", action="store_true", help="also the runs that suite.toml calls long")
    parser.add_argument("--twice", action="store_true", help="compare two traces of every run without a planted bug")
    parser.add_argument("--seeds-max", type=int, default=12, metavar="N", help="most seeds for one check (default: 12)")
    options = parser.parse_args()

    suite = Suite(Simulator(options.simulator), options.seeds_max)
    table = tomllib.loads(TABLE.read_text())
    checks = list(suite.checks(table, options.twice))
    if unknown := {*(options.only or []), *table["long"]} - {name for name, _ in checks}:
        parser.error(f"the suite has no {', '.join(sorted(unknown))}")
    if options.only:
        checks = [(name, check) for name, check in checks if name in options.only]
    elif not options.long:
        checks = [(name, check) for name, check in checks if name not in table["long"]]
        print(f"    left to `scripts/soak determinism`: {len(table['long'])} long runs")

    failed = run_checks(checks, len(os.sched_getaffinity(0)))
    if not options.only:
        failed += run_checks([("checkers", suite.every_checker_has_events)], 1)

    found = {run.bug for run, outcome in suite.simulator.outcomes.items() if run.bug and outcome.objector}
    print(f"    exemptions used: {suite.exemptions()}")
    print(f"    {len(checks)} checks, {len(found)} planted bugs found, {os.times().children_user:.0f} s of processor time")
    sys.exit(f"these simulations have failed: {' '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
