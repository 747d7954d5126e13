"""Suites of checks that share a fleet, and their assertions."""

import contextlib
import os
import time
import traceback
from collections.abc import Callable, Sequence
from types import ModuleType
from typing import TypeVar

from hosts import Hosts

Found = TypeVar("Found")


def eventually(check: Callable[[], Found | None], limit_s: float = 90) -> Found:
    """Returns the first result of `check` that is true."""
    deadline = time.monotonic() + limit_s
    while True:
        began = time.monotonic()
        with contextlib.suppress(*([OSError] if time.monotonic() < deadline else [])):
            if found := check():
                return found
        assert time.monotonic() < deadline, f"not within {limit_s} s"
        # A check that starts processes must leave the processors to what it waits for.
        time.sleep(0.1 if "LONGSHORE_MEASURE" in os.environ else min(0.1 + 8 * (time.monotonic() - began), 0.5))


def same(found: object, expected: object) -> None:
    assert found == expected, f"{found!r:.600} is not {expected!r:.600}"


def says(text: str, *parts: str) -> None:
    assert all(part in text for part in parts), f"{parts} are not all in:\n{text}"


def run_checks(suite: ModuleType, hosts: Hosts, chosen: Sequence[str]) -> None:
    """Runs `set_up`, and then the functions `check_*` in their order: all, or those with one of `chosen` in their names."""
    checks = [it for it in vars(suite) if it.startswith("check_") and any(part in it for part in chosen or [""])]
    assert checks
    if hasattr(suite, "set_up"):
        suite.set_up(hosts)
    failed = []
    for check in checks:
        began = time.monotonic()
        try:
            result = getattr(suite, check)(hosts) or "ok"
        except Exception:
            failed.append(check)
            result = f"FAILED\n{traceback.format_exc()}"
        print(f"{time.monotonic() - began:5.0f} s  {check.removeprefix('check_').replace('_', ' ')}: {result}", flush=True)
    assert not failed, failed
