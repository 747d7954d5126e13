"""Finds a failing seed of each planted bug, and shrinks it until at most five faults and commands are left."""

import argparse
import json
import re
import resource
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

FAULTS_MAX, PROCESSOR_MAX_S = 5, 60
# The simulator's exit codes for safety and liveness.
VIOLATED = (1, 2)


class Options(argparse.Namespace):
    simulator: str
    bugs: list[str]
    seeds: list[int]


def failing_seed(options: Options, bug: str, profiles: list[str], capsule: Path) -> int | None:
    """Tries the runs of `longshore-sim mutants`, which writes no capsule."""
    for seed in range(*options.seeds):
        if sys.stderr.isatty():
            print(f"{bug}: seed {seed}", end="\r", file=sys.stderr)
        run = [options.simulator, *f"run --seed {seed} --profile {profiles[seed % len(profiles)]} --transport memory".split()]
        if is_violated(*run, "--mutant", bug, "--capsule", str(capsule)):
            if is_violated(*run, "--capsule", "none"):
                sys.exit(f"`{' '.join(run)}` fails without a planted bug")
            return seed
    return None


def is_violated(*command: str) -> bool:
    ended = subprocess.run(command, stdout=subprocess.DEVNULL, check=False)
    return ended.returncode in VIOLATED


def processor_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def shrink(options: Options, capsule: Path, faults: int) -> int:
    """Returns the number of faults that are left. One process does the work, so its processor time is the wait."""
    command = [options.simulator, "replay", str(capsule), "--shrink", "--jobs", "1", "--limit", f"{3 * PROCESSOR_MAX_S}s"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as shrinker:
        assert shrinker.stderr
        for line in shrinker.stderr:
            if found := re.search(r"still fails with (\d+)", line):
                faults = int(found[1])
            if faults <= FAULTS_MAX:
                shrinker.send_signal(signal.SIGINT)
    return faults


def meets_the_target(options: Options, bug: str, profiles: list[str]) -> bool:
    with tempfile.TemporaryDirectory(prefix="longshore-bench-") as folder:
        capsule = Path(folder, "capsule.json")
        if (seed := failing_seed(options, bug, profiles, capsule)) is None:
            print(f"{bug}: no seed finds it", flush=True)
            return False
        before, began = len(json.loads(capsule.read_text())["plan"]["faults"]), processor_s()
        left = shrink(options, capsule, before) if before > FAULTS_MAX else before
    took = processor_s() - began
    print(f"{bug}: seed {seed}, from {before} to {left} in {took:.0f} s", flush=True)
    return left <= FAULTS_MAX and took <= PROCESSOR_MAX_S


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator", help="longshore-sim with the feature `mutants`")
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="default: all")
    parser.add_argument("--seeds", nargs=2, type=int, default=[0, 300], metavar=("FIRST", "END"), help="default: 0 300")
    options = parser.parse_intermixed_args(namespace=Options())
    listed = json.loads(subprocess.check_output([options.simulator, "mutants", "--list", "--format", "json"]))
    profiles = {it["name"]: it["profiles"] for it in listed}
    if unknown := set(options.bugs) - profiles.keys():
        parser.error(f"unknown bug {', '.join(unknown)}; `longshore-sim mutants --list` names them")
    missed = [bug for bug in options.bugs or profiles if not meets_the_target(options, bug, profiles[bug])]
    sys.exit(f"these miss the target: {' '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()
