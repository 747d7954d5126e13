"""Uses the dashboard of three real hosts in Chromium. Needs root, and the Python of $LONGSHORE_TEST_BROWSER.

main.py LONGSHORE SUITE [CHECK...]

A suite is a module in this folder. With LONGSHORE_TEST_PICTURES, that folder gets a picture of each page.
"""

import importlib
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("harness", "browser")]


def main(longshore, name, *chosen):
    from desk import Desk

    from checks import run_checks
    from hosts import running_hosts

    def at_the_desk():
        with hosts.browser():
            run_checks(importlib.import_module(name), hosts, chosen)

    with running_hosts(os.path.abspath(longshore), disk_gib=10, kind=Desk) as hosts, ThreadPoolExecutor(1) as thread:
        thread.submit(at_the_desk).result()


main(*sys.argv[1:])
