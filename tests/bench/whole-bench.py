"""Measures whole namespaces."""

import argparse
import os
import re
import statistics
import subprocess
import sys
from pathlib import Path

from fleet import ADDRESSES, running_fleet, until
from hosts import require
from parts import PartOptions, report, run_parts
from ratios import record

ROUNDS = 5
REDIS_PORT = "7999"
KEY = "key:__rand_int__"
RATE_LIMIT = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n"
# The command, and its target.
LOADS = {
    "SET": (["SET", KEY, "value"], 0.5),
    "HSET": (["HSET", "hash", KEY, "value"], 0.5),
    "a rate limiter's script": (["EVAL", RATE_LIMIT, "1", f"rate:{KEY}"], 0.25),
    "GET": (["GET", KEY], 0),
}


def on_node(address: str) -> list[str]:
    return ["-h", address, "-p", "7401", "--user", "bench", "-a", "any"]


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def rate(server: list[str], count: int, command: list[str]) -> float:
    row = output("redis-benchmark", *server, "-c", "50", "-n", str(count), "-r", "10000", "--csv", *command).splitlines()[-1]
    return float(row.split('","')[1])


def speed(options: PartOptions) -> None:
    """50 connections to one namespace, through each of three nodes, beside redis-server with `appendfsync always`"""
    with running_fleet(options.longshore) as fleet:
        redis = ["redis-server", "--bind", "127.0.0.1", "--port", REDIS_PORT, "--save", "", "--dir", fleet.folder]
        fleet.start("redis", *redis, "--appendonly", "yes", "--appendfsync", "always")
        fleet.ask("cache", "ns", "create", "bench", "--whole")
        until("redis-server", lambda: "Ready to accept" in (fleet.folder / "redis.log").read_text())
        servers, missed = [["-p", REDIS_PORT], *map(on_node, ADDRESSES)], []
        for name, (command, target) in LOADS.items():
            rounds = [[rate(server, options.scaled(30_000), command) for server in servers] for _ in range(ROUNDS)]
            ratios = sorted(statistics.median(it[node] / it[0] for it in rounds) for node in (1, 2, 3))
            report(f"{name}, through each node: " + ", ".join(f"{it:.2f}" for it in ratios))
            means = [(statistics.mean(ours), theirs) for theirs, *ours in rounds]
            missed += [] if record(f"a project's Redis: {name}", "Redis", "a second", means, target) else [name]
        require(not missed, f"the mean of the three nodes is too low for: {', '.join(missed)}")


def memory(options: PartOptions) -> None:
    """the bytes that a namespace counts, beside the growth of a node's memory"""
    shapes = {"strings": ["SET", KEY, "v" * 40], "fields": ["HSET", "hash", KEY, "v" * 40], "small sets": ["SADD", KEY, "a", "b"]}
    for name, command in shapes.items():
        with running_fleet(options.longshore) as fleet:
            fleet.ask("cache", "ns", "create", "bench", "--whole", "--max-bytes", "256MiB")
            node, samples = on_node(ADDRESSES[0]), []
            # The first part fills the node's buffers.
            for count in (150_000, 450_000):
                output("redis-benchmark", *node, "-P", "16", "-n", str(count), "-r", "1000000000", *command)
                counted = re.findall(r"used_memory:(\d+)", output("redis-cli", *node, "INFO", "memory"))[0]
                resident = [
                    re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{it.pid}/status").read_text())[0] for it in fleet.processes
                ]
                samples.append((int(counted), statistics.median(map(int, resident)) * 1024))
            counted_bytes, real_bytes = (after - before for before, after in zip(*samples, strict=True))
            report(f"{name}: {counted_bytes / 2**20:.0f} MiB counted, {real_bytes / 2**20:.0f} MiB resident")
            require(abs(counted_bytes / real_bytes - 1) <= 0.25, "the target is 25 %")


def pauses(options: PartOptions) -> None:
    """what other namespaces notice of endless scripts, and of DEL of a million fields"""
    main = Path(__file__).parents[2] / "tests/redis/main.py"
    variables = os.environ | {"LONGSHORE_DELETED_FIELDS": str(options.scaled(1_000_000))}
    ended = subprocess.run([sys.executable, "-B", main, options.longshore, "namespaces"], env=variables, check=False)
    require(ended.returncode == 0, "the suite namespaces has failed")


run_parts(argparse.ArgumentParser(description=__doc__), PartOptions(), [speed, memory, pauses])
