"""Checks HTTPS by host name with real engines, clients and an authority. Needs root and Debian's Python.

main.py LONGSHORE SUITE [HOSTS [CHECK...]]

A suite is a module in this folder. Its `set_up` and its functions `check_*` run in their order, on one fleet.
"""

import importlib
import resource
import sys
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("tests/harness", "tests/browser")]


def main(longshore, name, count=3, *chosen):
    from stage import Stage

    from checks import run_checks
    from hosts import running_hosts

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    suite = importlib.import_module(name)
    with running_hosts(longshore, int(count), kind=Stage) as stage:
        run_checks(suite, stage, chosen)


main(*sys.argv[1:])
