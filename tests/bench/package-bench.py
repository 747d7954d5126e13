"""Compares the build of `scripts/package` with the fully optimised one, in interleaved rounds.

Usage: package-bench.py FULL_LONGSHORE QUICK_LONGSHORE
"""

import statistics
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from fleet import SUBNET, Fleet, running_fleet
from hosts import SCRIPTS, Hosts, require, running_hosts
from https_load import NAME, answered, deploy, processor_s, proxy_of

ROUNDS = 7
TARGET = 0.75
# For each number of clients, the puts of a round.
PUTS = {1: 1_500, 32: 20_000, 256: 50_000}

Measured = TypeVar("Measured", bound=Fleet)


def puts_per_second(clients: int, fleet: Fleet) -> float:
    load = f"-t set -d 256 -r 10000 -c {clients} -n {PUTS[clients]}".split()
    table = subprocess.check_output(["redis-benchmark", "-h", fleet.addresses[0], "-p", "7401", "--csv", *load], text=True)
    return float(table.splitlines()[-1].split(",")[1].strip('"'))


def requests_per_processor_second(client: str, hosts: Hosts) -> float:
    """Counts only the proxy's time. That of the client and the site would hide a difference."""
    proxy = [proxy_of(hosts, 1)]
    before = processor_s(proxy)
    count = answered(hosts, client, f"{hosts.addresses[0]}:443")
    return count / (processor_s(proxy) - before)


def compare(name: str, rate: Callable[[Measured], float], quick: Measured, full: Measured) -> float:
    ratios = [rate(quick) / rate(full) for _ in range(ROUNDS)]
    median = statistics.median(ratios)
    print(f"  {name}: {median:.2f} x the full build ({min(ratios):.2f} to {max(ratios):.2f})", flush=True)
    return median


def main(full_binary: str, quick_binary: str) -> None:
    with running_fleet(quick_binary) as quick, running_fleet(full_binary, subnet=SUBNET + 1) as full:
        ratios = [compare(f"puts, {clients} at a time", partial(puts_per_second, clients), quick, full) for clients in PUTS]

    with running_hosts(quick_binary, 1) as quick, running_hosts(full_binary, 1) as full:
        for hosts in (quick, full):
            hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "nginx")
            deploy(hosts, "shop", [NAME])
        for client in ("wrk", "h2load"):
            ratios.append(compare(f"HTTPS with {client}", partial(requests_per_processor_second, client), quick, full))

    require(min(ratios) >= TARGET, f"a ratio is below {TARGET}")


if __name__ == "__main__":
    main(*sys.argv[1:])
