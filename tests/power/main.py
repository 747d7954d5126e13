"""Checks power cuts on disks that lose what was not flushed. Needs root.

main.py LONGSHORE SUITE CUTS [CHECK...]

A suite is a module in this folder. CUTS is the number of power cuts in its long checks. SEED seeds their moments and losses.
"""

import importlib
import os
import random
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / "harness"), str(TESTS / "mirror")]


def main(longshore, name, cuts, *chosen):
    from checks import run_checks

    seed = int(os.environ.setdefault("SEED", "1"))
    print(f"SEED={seed}", flush=True)
    random.seed(seed)
    suite = importlib.import_module(name)
    with suite.prepared(longshore, int(cuts)) as subject:
        run_checks(suite, subject, chosen)


main(*sys.argv[1:])
