"""Checks the command line as a person uses it, on a pseudo-terminal and with real engines. Needs root.

main.py LONGSHORE SUITE ENGINES [CHECK...]

A suite is a module in this folder. ENGINES has one for each host, as in `scripts/docker-hosts --engines`.
"""

import importlib
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main(longshore, name, engines, *chosen):
    from checks import run_checks
    from image_hosts import image_hosts

    with image_hosts(longshore, engines.split(",")) as hosts:
        run_checks(importlib.import_module(name), hosts, chosen)


main(*sys.argv[1:])
