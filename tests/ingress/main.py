"""Checks HTTPS by host name with real engines, clients and an authority. Needs root and Debian's Python.

main.py LONGSHORE SUITE [HOSTS [CHECK...]]

A suite is a module in this folder. Its `set_up` and its functions `check_*` run in their order, on one fleet.
"""

import importlib
import resource
import sys
import time
import traceback
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("scripts/lib", "tests/browser")]


def main(longshore, name, count=3, *chosen):
    from stage import Stage

    from hosts import running_hosts

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    suite, failed = importlib.import_module(name), []
    checks = [it for it in vars(suite) if it.startswith("check_") and any(part in it for part in chosen or [""])]
    assert checks
    with running_hosts(longshore, int(count), kind=Stage) as stage:
        suite.set_up(stage)
        for check in checks:
            began = time.monotonic()
            try:
                result = getattr(suite, check)(stage) or "ok"
            except Exception:
                failed.append(check)
                result = f"FAILED\n{traceback.format_exc()}"
            print(f"{time.monotonic() - began:5.0f} s  {check.removeprefix('check_').replace('_', ' ')}: {result}", flush=True)
        assert not failed, failed


main(*sys.argv[1:])
