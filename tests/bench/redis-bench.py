"""Compares the cache with redis-server, by redis-benchmark. Argument: the longshore binary.

Starts a redis-server that syncs every write and a fleet of three nodes, and runs each load on both in turns. Prints the medians
and the median of the ratios. Exits with 1 if a target is missed."""

import subprocess
import sys

from fleet import ADDRESSES, running_fleet
from ratios import record

ROUNDS = 5
REDIS_PORT = 7999
MILLION = ["-r", "1000000"]
# Name, arguments of redis-benchmark, target.
LOADS = [
    ("GET", ["-t", "get", "-n", "80000"], 0.9),
    ("GET, -P 16", ["-t", "get", "-n", "300000", "-P", "16"], 0.5),
    ("GET, -P 16, a million keys", ["-t", "get", "-n", "300000", "-P", "16", *MILLION], 0.95),
    ("SET", ["-t", "set", "-n", "40000"], None),
    ("SET, -P 16", ["-t", "set", "-n", "300000", "-P", "16"], 0.5),
    ("SET, -P 16, a million keys", ["-t", "set", "-n", "200000", "-P", "16", *MILLION], 0.6),
]


def measure(host, port, arguments):
    command = ["redis-benchmark", "-h", host, "-p", str(port), "-c", "50", "--csv", *arguments]
    line = subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip().splitlines()[-1]
    return float(line.split(",")[1].strip('"'))


def compare():
    missed = []
    results = {name: [] for name, _, _ in LOADS}
    for _ in range(ROUNDS):
        for name, arguments, _ in LOADS:
            ours, theirs = measure(ADDRESSES[0], 7401, arguments), measure("127.0.0.1", REDIS_PORT, arguments)
            results[name].append((ours, theirs))
    for name, _, target in LOADS:
        if not record(name, "Redis", "a second", results[name], target or 0):
            missed.append(name)
    return missed


with running_fleet(sys.argv[1]) as fleet:
    server = ["redis-server", "--bind", "127.0.0.1", "--port", str(REDIS_PORT), "--save", "", "--dir", fleet.folder]
    fleet.start("redis", *server, "--appendonly", "yes", "--appendfsync", "always")
    missed = compare()
if missed:
    sys.exit(f"missed: {'; '.join(missed)}")
