"""Follows pages of the manual on real engines. Needs root. See README.md."""

import argparse
import importlib
import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main() -> None:
    from machines import running_machines
    from pages import commands_of
    from reader import Reader

    from checks import run_checks

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore", type=os.path.abspath)
    parser.add_argument("journey", help="a module in this folder")
    parser.add_argument("--record", action="store_true", help="write the real output into the page where the shown one differs")
    options = parser.parse_args()

    journey = importlib.import_module(options.journey)
    with running_machines(options.longshore, journey.HOSTS) as machines:
        reader = Reader(machines, options.record)
        try:
            run_checks(journey, reader, [])
        finally:
            print(*reader.differences, sep="\n\n", file=sys.stderr)
        assert not reader.differences, "the pages show other outputs; if the printed ones are right, run this with --record"

    compared = [(command.page, command.sections, command.line) for command in reader.compared]
    shown = [command for part in journey.PAGES for command in commands_of(part) if command.output]
    missed = [command.place for command in shown if (command.page, command.sections, command.line) not in compared]
    assert not missed, f"the journey has not typed these commands, whose output is shown: {missed}"


main()
