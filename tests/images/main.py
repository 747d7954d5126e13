"""Checks how images go from host to host, with real engines and a registry. Needs root.

main.py LONGSHORE SUITE [ENGINES [CHECK...]]

A suite is a module in this folder. Its checks run in their order, on one fleet. ENGINES has one for each host, as in
`scripts/docker-hosts --engines`. The default is modern,classic,system, which `sharing` and `bad_input` need.
"""

import importlib
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main(longshore, name, engines="", *chosen):
    from checks import run_checks
    from image_hosts import EACH_ENGINE, image_hosts

    suite = importlib.import_module(name)
    with image_hosts(longshore, engines.split(",") if engines else EACH_ENGINE, getattr(suite, "DISK_GIB", 0)) as hosts:
        run_checks(suite, hosts, chosen)


main(*sys.argv[1:])
