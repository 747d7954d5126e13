"""The command line of a benchmark that has parts. Each part has a fleet of its own, and fails if it misses its target."""

import argparse
import itertools
import math
import os
import re
import sys
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

from hosts import CheckError


class PartOptions(argparse.Namespace):
    longshore: str
    parts: list[str]
    only_parse: bool
    scale: float
    engines: str | None

    def scaled(self, size: int) -> int:
        return math.ceil(size * self.scale)

    def kinds(self, count: int, *usual: str) -> list[str]:
        return list(itertools.islice(itertools.cycle(self.engines.split(",") if self.engines else usual), count))


Options = TypeVar("Options", bound=PartOptions)


def report(line: str) -> None:
    print(f"  {line}", flush=True)


def peak_mib(process: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process}/status").read_text())[0]) / 1024


def run_parts(parser: argparse.ArgumentParser, options: Options, all_parts: Sequence[Callable[[Options], None]]) -> None:
    """`parser` has the benchmark's own options."""
    parts, failed = {part.__name__: part for part in all_parts}, []
    parser.epilog = "parts:\n" + "\n".join(f"  {name:<13} {part.__doc__}" for name, part in parts.items())
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    if Path(sys.argv[0]).parent.name == "bench":
        parser.prog = f"scripts/bench {parser.prog.removesuffix('-bench.py')}"
    parser.add_argument("longshore", type=os.path.abspath, help=argparse.SUPPRESS)
    parser.add_argument("--only-parse", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--scale", type=float, default=1, help="factor for all sizes, for a short run")
    parser.add_argument("--engines", help="other engines for the hosts, in turn, such as classic,system")
    parser.parse_intermixed_args(namespace=options)
    if options.parts == ["all"]:
        options.parts = []
    if unknown := set(options.parts) - parts.keys():
        parser.error(f"unknown part {', '.join(unknown)}; choose from {', '.join(parts)}")
    if options.only_parse:
        return

    for name in options.parts or parts:
        print(f"{name}: {parts[name].__doc__}", flush=True)
        try:
            parts[name](options)
        except (CheckError, AssertionError):
            traceback.print_exc()
            failed.append(name)
    sys.exit(f"these parts have failed: {', '.join(failed)}" if failed else 0)
