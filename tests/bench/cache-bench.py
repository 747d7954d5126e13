"""Measures what the cache promises besides throughput, with redis-py. Exits with 1 if a target is missed.

Arguments: the longshore binary, the socket of a Docker Engine, and an image with busybox that it can pull."""

import json
import os
import random
import statistics
import subprocess
import sys
import time
from pathlib import Path

import redis
from fleet import ADDRESSES, running_fleet, until

ROUNDS = 3
LONGSHORE, ENGINE, IMAGE = sys.argv[1:]
missed = []


def report(what, value, unit, least=None, most=None):
    asked = f">= {least}" if least is not None else f"<= {most}" if most is not None else "-"
    print(f"{what:74} {value:9.1f} {unit:5} {asked}", flush=True)
    if (least is not None and value < least) or (most is not None and value > most):
        missed.append(what)


def median_of_rounds(measure):
    return [statistics.median(column) for column in zip(*(measure() for _ in range(ROUNDS)))]


def namespace(fleet, name, *options):
    """Creates a namespace, and returns a client of it for each host."""
    fleet.ask("cache", "ns", "create", name, *options)
    return [redis.Redis(address, 7401, username=name, password="any") for address in ADDRESSES]


def delay(fleet):
    """From the acknowledgement of a write until eventual reads, which ask no other node, show it on all hosts."""
    clients = namespace(fleet, "delay", "--consistency", "eventual")

    def measure():
        delays = []
        for number in range(2000):
            value = os.urandom(8)
            clients[number % 3].set(number % 100, value)
            acknowledged = time.perf_counter()
            for client in clients:
                while client.get(number % 100) != value:
                    time.sleep(0.0005)
            delays.append(1000 * (time.perf_counter() - acknowledged))
        cuts = statistics.quantiles(delays, n=1000)
        return cuts[499], cuts[989], cuts[998]

    for name, value, most in zip(("p50", "p99", "p99.9"), median_of_rounds(measure), (None, 30, 100)):
        report(f"delay until every replica shows a write, {name}", value, "ms", most=most)


def sessions(fleet):
    client, chance = namespace(fleet, "sessions")[0], random.Random(1)

    def measure():
        began = time.perf_counter()
        for number in range(3000):
            client.set(number, "x" * 50)
        writes_per_s, before = 3000 / (time.perf_counter() - began), client.info()
        for _ in range(10_000):
            key = chance.randrange(3000)
            client.set(key, "y" * 50) if chance.random() < 0.1 else client.get(key)
        here, afar = (client.info()[name] - before[name] for name in ("reads_from_local_replica", "reads_from_other_nodes"))
        return writes_per_s, 100 * here / (here + afar)

    writes_per_s, local = median_of_rounds(measure)
    report("SETs of one client", writes_per_s, "per s", least=1000)
    report("session reads that the local replica answers, with 10 % writes", local, "%", least=95)


def documents():
    """What `docker inspect` says about 2,000 containers with different settings."""
    docker, chance = ["docker", "-H", f"unix://{ENGINE}"], random.Random(2)
    subprocess.run([*docker, "pull", "-q", IMAGE], check=True, capture_output=True)
    for number in range(2000):
        settings = [f"-e=SETTING_{at}={chance.randbytes(8).hex()}" for at in range(chance.randrange(6))]
        settings += [f"--label=build={chance.randbytes(20).hex()}", f"--memory={chance.randrange(16, 512)}m", "--network=none"]
        subprocess.run([*docker, "create", *settings, IMAGE, "sleep", str(number)], check=True, capture_output=True)
    containers = subprocess.check_output([*docker, "ps", "-aq"], text=True).split()
    return [json.dumps(one, separators=(",", ":")) for one in json.loads(subprocess.check_output([*docker, "inspect", *containers]))]


def compression(fleet):
    """Counts all memory of a key, not only its value. The dictionary is made from other values than those that count."""

    def stored_bytes(name, values, *options):
        client = namespace(fleet, name, *options)[0]
        state = lambda: fleet.show("cache", "ns", "inspect", name)

        def store(part):
            client.flushdb()
            client.mset(dict(enumerate(part)))
            return state()["bytes"]

        without = store(values[:500])
        store(values[500:1500])
        if not options:
            until("a dictionary", lambda: state()["has_dictionary"])
        return without, store(values[1500:])

    whole = documents()
    for name, values, targets in [("whole", whole, (40, 40)), ("1-kib", [one[:1024] for one in whole], (None, 30))]:
        packed, plain = stored_bytes(name, values), stored_bytes(f"{name}-plain", values, "--no-compress")
        for how, ours, theirs, least in zip(("without", "with"), packed, plain, targets):
            what = f"memory saved, `docker inspect` of {statistics.mean(map(len, values)):.0f} bytes, {how} a dictionary"
            report(what, 100 * (1 - ours / theirs), "%", least=least)


def entries(fleet):
    """One client, so that each write is an entry of its own."""
    client = namespace(fleet, "entries", "--max-bytes", "128MiB", "--no-compress")[0]
    applied = lambda: sum(group["replica"]["applied_index"] for group in fleet.show("group", "ls")["groups"])
    for thousand in range(130):
        client.mset({f"{thousand}:{number}": "x" * 1000 for number in range(1000)})
    before, writes = applied(), 20_000
    for number in range(writes):
        client.set(number, "x" * 1000)
    report("log entries that eviction adds to writes into a full namespace of 128 MiB", 100 * (applied() - before - writes) / writes, "%", most=5)


def at_the_limit(fleet):
    """Values of 1 byte and 500 KiB, which cannot be compressed. An error of a write ends the program."""
    limit, seconds = 512 << 20, int(os.environ.get("LONGSHORE_LIMIT_SECONDS", "600"))
    client, chance = namespace(fleet, "full", "--max-bytes", str(limit))[0], random.Random(3)
    status = lambda process: Path(f"/proc/{process.pid}/status").read_text()
    resident = lambda: max(int(status(process).split("VmRSS:")[1].split()[0]) << 10 for process in fleet.processes)
    before, counted, grown, end = resident(), 0, 0, time.monotonic() + seconds
    while time.monotonic() < end:
        for _ in range(200):
            client.set(chance.randbytes(8), chance.randbytes(chance.choice([1, 500 << 10])))
        counted, grown = max(counted, fleet.show("cache", "ns", "inspect", "full")["bytes"]), max(grown, resident() - before)
    report(f"{seconds} s at a limit of 512 MiB: counted memory", 100 * counted / limit, "%", most=100)
    report("the same: growth of a node's resident memory", 100 * grown / limit, "%", most=150)


with running_fleet(LONGSHORE) as fleet:
    for part in (sessions, delay, compression, entries, at_the_limit):
        part(fleet)
if missed:
    sys.exit(f"missed: {'; '.join(missed)}")
