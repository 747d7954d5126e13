"""Checks whole namespaces, and the caches of projects.

main.py LONGSHORE SUITE [ENGINES [CHECK...]]

A suite is a module in this folder. Its checks run in their order, on one fleet. ENGINES has one for each host, as in
`scripts/docker-hosts --engines`, and needs root. A suite with a SUBNET has three nodes on loopback instead, without engines.
"""

import importlib
import signal
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main(longshore, name, engines="", *chosen):
    from checks import run_checks
    from fleet import running_fleet
    from image_hosts import EACH_ENGINE, image_hosts

    suite, kinds = importlib.import_module(name), engines.split(",") if engines else EACH_ENGINE
    start = getattr(suite, "FLEET", image_hosts)
    with running_fleet(longshore, subnet=suite.SUBNET) if hasattr(suite, "SUBNET") else start(longshore, kinds) as fleet:
        run_checks(suite, fleet, chosen)


# SIGTERM must stop the fleet, as Ctrl-C does.
signal.signal(signal.SIGTERM, signal.default_int_handler)
main(*sys.argv[1:])
