"""Compares the durable puts of two binaries, in interleaved rounds with the same client.

Usage: puts-bench.py LONGSHORE OTHER_LONGSHORE
"""

import json
import statistics
import subprocess
import sys
from typing import NamedTuple

from fleet import SUBNET, Fleet, running_fleet
from hosts import require
from parts import report

ROUNDS = 7
LOAD = ["--duration", "2s", "--warm-up", "500ms", "--value-size", "256", "--keys", "10000", "--read-share", "0"]
# For each number of clients, the rate that is wanted, as a multiple of that of 0.25.0.
TARGETS = {1: 1.15, 32: 1.35, 256: 1.35}


class Round(NamedTuple):
    per_s: float
    p99_us: int


def measure(client: str, fleet: Fleet, clients: int) -> Round:
    command = [client, *(f"--host={fleet.folder}/{number}/longshore.sock" for number in (1, 2, 3)), "cache", "bench", *LOAD]
    command += [f"--redis={address}:7401" for address in fleet.addresses]
    found = json.loads(subprocess.check_output([*command, "--clients", str(clients), "--format", "json"]))
    require(not found["errors"], f"puts have failed: {found['errors']}")
    return Round(found["writes"]["per_s"], found["writes"]["p99_us"])


def summary(ratios: list[float]) -> str:
    return f"{statistics.median(ratios):.2f} x ({min(ratios):.2f} to {max(ratios):.2f})"


def meets_target(ours: Fleet, other: Fleet, clients: int) -> bool:
    rounds = [[measure(ours.longshore, fleet, clients) for fleet in (ours, other)] for _ in range(ROUNDS)]
    rates = [new.per_s / old.per_s for new, old in rounds]
    delays = [new.p99_us / old.p99_us for new, old in rounds]
    per_s = statistics.median(new.per_s for new, _ in rounds)
    report(f"{clients} at a time: {per_s:,.0f} a second, {summary(rates)}; p99 {summary(delays)}")
    return statistics.median(rates) >= TARGETS[clients] and statistics.median(delays) <= 1


def main(longshore: str, other_longshore: str) -> None:
    groups = {"LONGSHORE_RING_GROUPS": "8"}
    with running_fleet(longshore, variables=groups) as ours, running_fleet(other_longshore, (), SUBNET + 1, groups) as other:
        missed = [clients for clients in TARGETS if not meets_target(ours, other, clients)]
    require(not missed, f"the target is missed for these numbers of clients: {missed}")


if __name__ == "__main__":
    main(*sys.argv[1:])
