"""Finds a failing seed of each planted bug, and shrinks it until at most five faults and commands are left."""

import argparse
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

FAULTS_MAX, WAIT_MAX_S = 5, 60


def find(simulator: str, bug: str, folder: Path) -> Path | None:
    """Returns the capsule of a failure. The simulator itself prints which seed has it, or why none has."""
    hunt = subprocess.run([simulator, "mutants", bug, "--jobs", "1", "--format", "json"], stdout=subprocess.PIPE, check=False)
    if hunt.returncode != 0:
        return None
    capsule = folder / f"{bug}.json"
    run = [simulator, "run", *json.loads(hunt.stdout)[0]["arguments"], "--capsule", str(capsule)]
    subprocess.run(run, stdout=subprocess.DEVNULL, check=False)
    return capsule


def shrink(simulator: str, capsule: Path) -> float | None:
    """Returns the seconds until few enough faults were left."""
    before = left = len(json.loads(capsule.read_text())["plan"]["faults"])
    command, began = [simulator, "replay", str(capsule), "--shrink", "--limit", f"{WAIT_MAX_S}s"], time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as shrinker:
        assert shrinker.stderr
        for line in shrinker.stderr:
            if not (found := re.search(r"still fails with (\d+)", line)):
                sys.stderr.write(line)
            elif (left := int(found[1])) <= FAULTS_MAX:
                took = time.monotonic() - began
                shrinker.send_signal(signal.SIGINT)
                shrinker.communicate()
                print(f"{capsule.stem}: from {before} to {left} in {took:.0f} s", flush=True)
                return took
    print(f"{capsule.stem}: {left} of {before} stay", flush=True)
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator", help="longshore-sim with the feature `mutants`")
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="default: all")
    options = parser.parse_args()
    simulator: str = options.simulator
    command = [simulator, "mutants", "--list", "--format", "json", *options.bugs]
    listing = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if listing.returncode != 0:
        sys.exit(listing.returncode)
    bugs: list[str] = [it["name"] for it in json.loads(listing.stdout)]
    with tempfile.TemporaryDirectory(prefix="longshore-bench-") as folder, ThreadPoolExecutor(os.cpu_count()) as pool:
        capsules = list(pool.map(lambda bug: find(simulator, bug, Path(folder)), bugs))
        times = {it.stem: took for it in capsules if it and (took := shrink(simulator, it))}
    if waits := list(times.values()):
        print(f"{len(times)} of {len(bugs)}: median {statistics.median(waits):.0f} s, at most {max(waits):.0f} s")
    missed = [bug for bug in bugs if bug not in times or times[bug] > WAIT_MAX_S]
    sys.exit(f"these miss the target: {' '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()
