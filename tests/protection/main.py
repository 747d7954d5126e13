"""Checks that projects are protected without a command, and by their files. Needs root.

main.py LONGSHORE SUITE ENGINES [CHECK...]

A suite is a module in this folder. ENGINES has one for each host, as in `scripts/docker-hosts --engines`.
"""

import importlib
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main(longshore, name, engines, *chosen):
    from new_fleet import NewFleet

    from checks import run_checks
    from hosts import running_hosts

    suite = importlib.import_module(name)
    kinds = engines.split(",")
    with running_hosts(longshore, len(kinds), suite.DISK_GIB, NewFleet, kinds) as hosts:
        run_checks(suite, hosts, chosen)


main(*sys.argv[1:])
