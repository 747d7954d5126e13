"""Checks projects with `mirror: true`, on hosts with real engines and lossy disks. Needs root.

A suite is a module in this folder. Its checks run in their order, on one fleet. SEED seeds the moments and losses of power cuts.
"""

import argparse
import importlib
import os
import random
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / "harness"), str(TESTS / "mirror")]


def main():
    from checks import run_checks
    from mirror_hosts import MirrorHosts, mirror_hosts

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore", type=os.path.abspath)
    parser.add_argument("suite")
    parser.add_argument("checks", nargs="*", help="parts of their names (default: all)")
    parser.add_argument("--hosts", type=int, help="default: HOSTS of the suite")
    parser.add_argument("--cuts", type=int, default=6, help="number of power cuts in the suites that repeat them")
    parser.add_argument("--applications", default="notes,php,wordpress", help="those of the suite `example_cuts`")
    parser.add_argument("--databases", default="postgres", help="those of the suite `automatic`, beside its uploads")
    options = parser.parse_intermixed_args()

    seed = int(os.environ.setdefault("SEED", "1"))
    print(f"SEED={seed}", flush=True)
    random.seed(seed)
    suite = importlib.import_module(options.suite)
    kind, is_lossy = getattr(suite, "KIND", MirrorHosts), getattr(suite, "HAS_LOSSY_DISKS", True)
    with mirror_hosts(options.longshore, options.hosts or suite.HOSTS, kind, is_lossy) as hosts:
        hosts.cuts = options.cuts
        hosts.applications = options.applications.split(",")
        hosts.databases = options.databases.replace(",", " ").split()
        run_checks(suite, hosts, options.checks)


main()
