"""Runs the checks that take too long for `scripts/test all`, or that try new seeds. tests/soak/table.toml defines them.

Most checks need root, and install their tools. A check that lacks a tool fails the run.
LONGSHORE_BIN and LONGSHORE_SIM name programs to use instead of the build of `scripts/test all`.
"""

import argparse
import random
import sys
from collections.abc import Iterator, Sequence

from rows import BENCH_TABLE, SOAK_TABLE, Outcome, Row, Runner, Turn, duration, listing, named, read_table, say

SEEDS = 1_000_000_000


def turn_of(row: Row, seed: int, is_short: bool) -> Turn:
    if is_short:
        return Turn(row, row.short or row.command, f"scripts/soak {row.name} --short --seed {seed}", seed)
    return Turn(row, row.command, f"scripts/soak {row.name} --seed {seed}", seed)


def in_turn(runner: Runner, rows: Sequence[Row], seed: int, minutes: float) -> Iterator[Turn]:
    """The seed chooses the first row, so that brief runs do not all cover the same rows."""
    first = seed % len(rows)
    rows = [*rows[first:], *rows[:first]]
    while rows:
        say(f"A round of short forms begins at {rows[0].name}, with seed {seed}")
        for row in rows:
            yield turn_of(row, seed, is_short=True)
            if runner.seconds() >= 60 * minutes:
                return
        # A row that fails at once would otherwise fill the time with its failures.
        rows = [result.turn.row for result in runner.results[-len(rows) :] if result.outcome == Outcome.PASSED]
        seed = random.Random(seed).randrange(SEEDS)


def main() -> int:
    parser = argparse.ArgumentParser("scripts/soak", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a check, or `ingress` for all ingress-* (default: all checks)")
    parser.add_argument("--list", action="store_true", help="list the checks, with estimates of their full forms on two cores")
    parser.add_argument("--short", action="store_true", help="run the short forms, of at most five minutes each")
    parser.add_argument("--minutes", type=float, metavar="N", help="run short forms in turn, and begin none after N minutes")
    parser.add_argument("--seed", type=int, default=random.randrange(SEEDS), help="the seed of an earlier run (default: new)")
    options = parser.parse_intermixed_args()

    table = read_table(SOAK_TABLE)
    if options.names == ["all"]:
        options.names = []
    if unknown := [name for name in options.names if not named(table, name)]:
        if any(row.name == unknown[0] for row in read_table(BENCH_TABLE)):
            parser.error(f"{unknown[0]} is a measurement, not a check; run `scripts/bench {unknown[0]}`")
        parser.error(f"unknown check {', '.join(unknown)}; see `scripts/soak --list`")
    if not 0 <= options.seed < SEEDS:
        parser.error(f"--seed must be between 0 and {SEEDS - 1}, not {options.seed}")
    if options.minutes is not None and not options.minutes > 0:
        parser.error(f"--minutes must be above 0, not {options.minutes:g}")
    rows = [row for name in options.names for row in named(table, name)] or table
    if options.list:
        say(listing(rows))
        return 0

    runner = Runner("testing")
    if options.minutes:
        return runner.run(in_turn(runner, rows, options.seed, options.minutes))
    say(f"The run begins at {rows[0].name}, with seed {options.seed}")
    if not options.short:
        say(f"Expect about {duration(60 * sum(row.minutes for row in rows))} on two cores, without builds; --short takes less")
    return runner.run([turn_of(row, options.seed, options.short) for row in rows])


if __name__ == "__main__":
    sys.exit(main())
