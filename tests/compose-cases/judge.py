#!/usr/bin/env python3
"""Runs each case under Docker Compose and under `longshore deploy`, and compares the effects."""

import argparse
import json
import os
import shutil
import sys
import tempfile
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cases import Case, Run
from engine import Facts, Json
from tools import Compose, Host, Longshore, Tool, import_busybox, running_hosts

HERE = Path(__file__).resolve().parent
DOCS = HERE.parents[1] / "docs/reference/compose-file.md"
TABLE = "Differences from Compose"
# The value of a fact that only the other tool has.
ABSENT = "(absent)"
# The state of a container that Longshore creates and removes again and again.
VARIES = "(varies)"
# The one difference of all cases: Longshore limits a log that has no settings.
LIMITED_LOG = '{"Config": {"max-file": "3", "max-size": "10m"}, "Type": "json-file"}'

SLEEP = 'CMD ["sleep", "1000"]'
IMAGES = {
    "judged": [SLEEP],
    "judged:stateful": [SLEEP, "VOLUME /state", "ENV FROM_IMAGE=1"],
    "judged:user": [SLEEP, "USER 1005"],
}


def documented_rows(page: str) -> set[str]:
    """The first cell of each row in the table of differences."""
    section = page.partition(f"# {TABLE}\n")[2].partition("\n#")[0]
    rows = [line.split("|")[1].strip() for line in section.splitlines() if line.startswith("|")]
    return set(rows[2:])


def mismatches(expected: Facts, found: Facts) -> Iterator[str]:
    for name in sorted(expected.keys() | found.keys()):
        wanted, seen = expected.get(name, ABSENT), found.get(name, ABSENT)
        if wanted != seen:
            yield f"{name}: expected {wanted!r}, found {seen!r}"


def without_container(facts: Facts, state: str) -> Facts:
    """`state`: the name of the fact that has the container's state."""
    return {
        name: fact
        for name, fact in facts.items()
        if not name.startswith(state.removesuffix("state"))
    }


def verdict(case: Case, compose: Facts, longshore: Facts) -> Iterator[str]:
    """Longshore must do what Compose does, except for exactly the differences that a case names."""
    expected, found = dict(compose), dict(longshore)
    for difference in case.differences:
        for name, value in difference.longshore.items():
            if value == VARIES:
                expected, found = without_container(expected, name), without_container(found, name)
            elif longshore.get(name, ABSENT) == compose.get(name, ABSENT):
                yield f"{name}: no longer differs; remove it from the case, and check {DOCS.name}"
            elif name.endswith(" state") and value == ABSENT:
                expected = without_container(expected, name)
            else:
                expected[name] = value
    for name in [it for it in found if it.endswith(" state") and found[it] != "(gone)"]:
        expected.setdefault(name.removesuffix("state") + "HostConfig.LogConfig", LIMITED_LOG)
    yield from mismatches(expected, found)


def recording(case: Case) -> Path:
    return HERE / "recorded" / f"{case.name}.json"


def prepare(host: Host) -> Json:
    import_busybox(host, IMAGES)
    # Image names without a registry mean Docker Hub, which no test may contact.
    host.shell("ip route del default", host.folder, {})
    return host.engine.defaults("judged")


def complete(run: Run) -> None:
    try:
        run.complete()
    except Exception:  # noqa: BLE001 (the other cases go on, and this one fails with the reason)
        run.facts["error"] = traceback.format_exc()


def run_all(cases: list[Case], tools: list[Tool], jobs: int) -> list[list[Run]]:
    """The runs of each case, in the order of `tools`."""
    with ThreadPoolExecutor(jobs) as pool:
        defaults = list(pool.map(prepare, [tool.host for tool in tools]))
        runs = [[Run(case, *side) for side in zip(tools, defaults, strict=True)] for case in cases]
        # Longshore's runs mostly wait. They go first, and Compose's use the time that they leave.
        list(pool.map(complete, [run for side in zip(*runs, strict=True) for run in side]))
    return runs


def problems(case: Case, runs: list[Run], rows: set[str], record: bool) -> Iterator[str]:
    ours, *live = runs
    for compose in live:
        if record:
            recording(case).write_text(json.dumps(compose.facts, indent=1, sort_keys=True) + "\n")
    recorded: Facts = json.loads(recording(case).read_text()) if recording(case).exists() else {}
    for compose in live:
        for line in mismatches(recorded, compose.facts):
            yield f"Compose differs from its recording; if it is right, pass --record. {line}"
    yield from verdict(case, recorded, ours.facts)
    for difference in case.differences:
        if difference.row not in rows:
            yield f"the table {TABLE!r} in {DOCS.name} has no row {difference.row!r}"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore", type=os.path.abspath, help="the binary under test")
    parser.add_argument("cases", nargs="*", help="names of cases (default: all)")
    parser.add_argument("--compose", type=os.path.abspath, help="default: use the recordings")
    parser.add_argument("--record", action="store_true", help="store what Compose does")
    parser.add_argument("--jobs", type=int, default=12, help="runs at a time (default: 12)")
    arguments = parser.parse_intermixed_args()
    if arguments.record and not arguments.compose:
        parser.error("--record needs --compose")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    paths = [HERE / "cases" / f"{name}.toml" for name in arguments.cases]
    cases = [Case.read(path) for path in paths or sorted(HERE.glob("cases/*.toml"))]
    cases.sort(key=lambda case: -len(case.steps))
    folder = Path(tempfile.mkdtemp(prefix="judge-"))
    with running_hosts(2 if arguments.compose else 1, folder) as (first, *others):
        longshore = Longshore(arguments.longshore, first)
        with longshore.running_node():
            tools = [longshore, *(Compose(arguments.compose, host) for host in others)]
            results = run_all(cases, tools, arguments.jobs)

    rows, failed = documented_rows(DOCS.read_text()), 0
    for case, runs in zip(cases, results, strict=True):
        if found := list(problems(case, runs, rows, arguments.record)):
            failed += 1
            transcript = folder / f"{case.name}.log"
            transcript.write_text("\n".join(run.transcript for run in runs))
            print(f"{case.name} has failed; the output of its commands is in {transcript}")
            print(*(f"    {line}" for line in found), sep="\n")
    print(f"{len(cases) - failed} of {len(cases)} cases have passed")
    if not failed:
        shutil.rmtree(folder)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
