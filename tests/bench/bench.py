"""Measures Longshore on this machine, and fails if a figure misses its target. tests/bench/table.toml defines the measurements.

  scripts/bench [NAME...]             these measurements, or all of them
  scripts/bench NAME [PART|OPTION]... for one that has parts, such as `images layer --scale 0.1`; see `images --help`
  scripts/bench --list                the names, with estimates for two cores

Run it on a machine that does nothing else. With LONGSHORE_MEASURE=shared, other end-to-end tests may run at the same time.
LONGSHORE_BIN and LONGSHORE_SIM name programs to measure; otherwise it builds them with `--profile dist`.
Tables and plots go to bench/, or to the folder in LONGSHORE_BENCH_OUT. Long checks are in `scripts/soak`.
"""

import shlex
import sys
from collections.abc import Sequence
from typing import NoReturn

from rows import BENCH_TABLE, SOAK_TABLE, Row, Runner, Turn, duration, listing, named, read_table, say

HELP = {"-h", "--help"}
NAMES_IN_SOAK = {"adoption": "upgrade", "offsite-suites": "offsite"}


def refuse(message: str) -> NoReturn:
    print(f"error: {message}", file=sys.stderr)
    sys.exit(2)


def refuse_check(name: str) -> None:
    check = NAMES_IN_SOAK.get(name, name)
    if named(read_table(SOAK_TABLE), check):
        refuse(f"{name} is a check, not a measurement; run `scripts/soak {check}`")


def turns_of(table: Sequence[Row], words: Sequence[str]) -> list[Turn]:
    rows = {row.name: row for row in table}
    if words and (row := rows.get(words[0])) and '"$@"' in row.command:
        for part in words[1:]:
            refuse_check(f"{row.name}-{part}")
        return [Turn(row, row.command, f"scripts/bench {shlex.join(words)}", arguments=words[1:])]

    if not words or "all" in words:
        words = list(rows)
    for name in words:
        if name not in rows:
            refuse_check(name)
            refuse(f"unknown measurement {name}; see `scripts/bench --list`")
    return [Turn(rows[name], rows[name].command, f"scripts/bench {name}") for name in words]


def main(words: Sequence[str]) -> int:
    table = read_table(BENCH_TABLE)
    if "--list" in words:
        say(listing(table))
        return 0

    runner = Runner("dist")
    turns = turns_of(table, [word for word in words if word not in HELP])
    without_build = runner.variables | {"LONGSHORE_BIN": ""}
    if HELP & set(words):
        if len(turns) == 1 and '"$@"' in turns[0].command:
            return 0 if runner.succeeds("help", turns[0].command, without_build, ["--help"]) else 1
        say(f"{__doc__}\n{listing([turn.row for turn in turns])}")
        return 0

    arguments = turns[0].arguments
    if arguments and not runner.succeeds("the check of arguments", turns[0].command, without_build, ["--only-parse", *arguments]):
        return 2

    runner.succeeds("the description of this machine", "describe_machine", runner.variables, [])
    if not arguments:
        say(f"Expect about {duration(60 * sum(turn.row.minutes for turn in turns))} on two cores, without builds")
    return runner.run(turns)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
