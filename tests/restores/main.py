"""Checks that projects come back, with real engines and an S3 server. Needs root.

main.py LONGSHORE SUITE ENGINES [CHECK...]

A suite is a module in this folder. Its checks run in their order, on one fleet. ENGINES has one for each host, as in
`scripts/docker-hosts --engines`.
"""

import importlib
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main(longshore, name, engines, *chosen):
    from checks import run_checks
    from target_hosts import target_hosts

    suite = importlib.import_module(name)
    with target_hosts(longshore, engines.split(","), getattr(suite, "DISK_GIB", 0)) as hosts:
        run_checks(suite, hosts, chosen)


main(*sys.argv[1:])
