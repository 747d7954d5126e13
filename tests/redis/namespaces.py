"""Whole namespaces beside the others: their settings and limits, bad input, and refused commands."""

import os
import re
import subprocess
import threading
import time
from pathlib import Path

from resp import Client, is_error

from checks import eventually, same, says

SUBNET = 74
# The bench sets the size at which it also measures the pauses of other namespaces.
FIELDS = int(os.environ.get("LONGSHORE_DELETED_FIELDS", 20_000))


def cli(fleet, line, code=0, number=1):
    ended = subprocess.run(
        [fleet.longshore, "--data-dir", fleet.folder / str(number), *line.split()], capture_output=True, text=True
    )
    assert ended.returncode == code, ended
    return ended.stdout + ended.stderr


def create(fleet, name, options="--max-bytes 1MiB"):
    """Returns a client on each node."""
    cli(fleet, f"cache ns create {name} --whole --write-timeout 50s {options}")
    for number in (2, 3):
        cli(fleet, f"cache ns inspect {name}", number=number)
    return [Client(it, namespace=name) for it in fleet.addresses]


def children(fleet):
    return [
        it
        for node in fleet.processes
        for file in Path(f"/proc/{node.pid}/task").glob("*/children")
        for it in file.read_text().split()
    ]


def check_nothing_runs_behind_a_refused_command(fleet):
    client = Client(fleet.addresses[0])
    replies = client.pipeline("MULTI", "INCR n", "EXPIRE n 9", "EXEC")
    assert all(map(is_error, replies)) and "--whole" in replies[0] and "EXECABORT" in replies[3], replies
    same(client.pipeline("MULTI", "INCR n", "DISCARD", "GET n")[2:], ["+OK", None])
    for refused in ["SELECT 1", "SELECT", "AUTH No! x", "HELLO 3 AUTH No! x", "LONGSHORE NS No!"]:
        assert all(map(is_error, client.pipeline(refused, "INCR n", "FLUSHDB"))), refused
        same(client("GET n"), None)


def check_edges_of_the_ring(fleet):
    client, long = Client(fleet.addresses[0]), "k" * 1025
    same(
        client.pipeline(f"GET {long}", f"MGET {long} n", f"DEL {long}", f"EXPIRE {long} 1", f"TTL {long}"),
        [None, [None] * 2, 0, 0, -2],
    )
    same(
        client.pipeline("SET k v", "EXPIRE k 900 XX LT", "EXPIRE k 900", "EXPIRE k 600 XX LT", "EXPIRE k 300 XX GT"),
        ["+OK", 0, 1, 1, 0],
    )
    for start in range(0, 101_000, 1000):
        client("MSET", *(word for it in range(start, start + 1000) for word in (f"many{it}", 1)))
    same(len(client("KEYS many*")), 101_000)
    says(client("CONFIG SET maxmemory 1"), "cache ns update")
    says(client("LPUSH a b"), "unknown command", "lists", "Redis container", "docs/guides/redis.md")


def check_settings_reservations_and_http(fleet):
    for option in ["--encrypt", "--on-quorum-loss accept", "--default-ttl 1h"]:
        says(cli(fleet, f"cache ns create x --whole {option}", 2), option.split()[0])
    says(cli(fleet, "cache ns create default --whole", 1), "has keys")
    groups = {fleet.show("cache", "ns", "create", f"full{it}", "--whole", "--max-bytes", "200MiB")["group"] for it in range(8)}
    same(len(groups), 8)
    says(cli(fleet, "cache ns create x --whole", 1), "needs 128 MiB", "56 MiB")
    for it in range(8):
        cli(fleet, f"cache ns rm full{it}")
    client, *_ = create(fleet, "http")
    says(Client(fleet.addresses[0], 7402)("AUTH http any"), "no cluster")
    cli(fleet, "cache set http a 1", number=2)
    same(client.pipeline("INCR a", "SADD s x", "WATCH a"), [2, 1, "+OK"])
    same(cli(fleet, "cache get http a", number=3).strip(), "2")
    says(cli(fleet, "cache get http s", 1), "has a set")
    cli(fleet, "cache del http a")
    same(client.pipeline("MULTI", "INCR a", "EXEC")[2], "*-1")
    hint = re.search(r"`longshore (.*?)`", cli(fleet, "cache ns rm http", 1))[1]
    says(cli(fleet, hint), "removed http")
    same(create(fleet, "http")[0]("DBSIZE"), 0)


def check_largest_value_passes_every_node(fleet):
    clients, value = create(fleet, "large", ""), "0123456789abcdef" * (1 << 20)
    for number, client in enumerate(clients):
        assert client("GETSET", "k", value) == (value if number else None)
    says(client("APPEND k x"), "maximum allowed size")
    says(client("SET", "k", value * 2), "at most")
    says(client("MGET" + " k" * 5000), "reply would have")
    says(client.pipeline("MULTI", ["SET", "a", value], ["SET", "b", value], "EXEC")[3], "nothing was changed")
    same(client("DBSIZE"), 1)


def check_script_process_has_no_files_and_its_death_costs_one_script(fleet):
    client, *_ = create(fleet, "lua")
    same(client("EVAL", "return redis.call('INCR', 'n')", 0), 1)
    [child] = children(fleet)
    says(Path(f"/proc/{child}/status").read_text(), "Seccomp:\t2")
    same({os.readlink(it).split(":")[0] for it in Path(f"/proc/{child}/fd").iterdir()}, {"socket", "/dev/null"})
    os.kill(int(child), 9)
    says(client("EVAL", "return redis.call('INCR', 'n')", 0), "nothing was changed")
    same(client("EVAL", "return redis.call('INCR', 'n')", 0), 2)


class Neighbour(threading.Thread):
    """Writes to another namespace, and notes its longest wait."""

    def __init__(self, client):
        super().__init__(daemon=True)
        self.client, self.longest, self.goes_on, self.errors = client, 0, True, []
        self.start()

    def run(self):
        while self.goes_on:
            began = time.monotonic()
            self.errors += filter(is_error, self.client.pipeline(f"INCR other{time.monotonic_ns() % 64}"))
            self.longest = max(self.longest, time.monotonic() - began)
            time.sleep(0.003)


def terms(fleet):
    return re.findall(r'"term": *(\d+)', cli(fleet, "group ls --format json"))


def until_leaders_are_balanced(fleet, neighbours):
    """The fleet hands leaderships on to spread the neighbours' load, and each of these begins a term."""
    first_seen = {}
    eventually(lambda: time.monotonic() - first_seen.setdefault(tuple(terms(fleet)), time.monotonic()) > 20)
    longest_ms = 1000 * max(it.longest for it in neighbours)
    print(f"before any bad input: {len(first_seen) - 1} changes of leaders, and waits of up to {longest_ms:.0f} ms")
    for it in neighbours:
        it.longest = 0


def check_bad_input_changes_nothing_and_disturbs_no_other_namespace(fleet):
    (client, vanishing, _), (small, *_), others = create(fleet, "bad", ""), create(fleet, "small"), create(fleet, "other")
    for start in range(0, FIELDS, 5000):
        same(client("HSET", "large", *(word for it in range(start, start + 5000) for word in (f"field:{it}", it))), 5000)
    neighbours = [Neighbour(it) for it in [others[0], *map(Client, fleet.addresses)]]
    if FIELDS >= 1_000_000:
        until_leaders_are_balanced(fleet, neighbours)
    before = terms(fleet)
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do redis.call('INCR', 'n') end",
        "return string.rep('a', 9999):find('.-.-.-.-b')",
        "local all = {} for i = 1, 1e9 do all[i] = string.rep('x', 1e6) .. i end",
    ]:
        says(client("EVAL", f"redis.call('SET', 'n', 1) {script}", 0), "-ERR Script killed")
    same(vanishing.pipeline("MULTI", "SET n 1"), ["+OK", "+QUEUED"])
    vanishing.close()
    same(client.pipeline("DEL large", "DBSIZE"), [1, 0])
    says(small.pipeline(*(["SET", it, "x" * 9000] for it in range(200)))[-1], "-OOM command not allowed")
    same(small("EVAL", "return redis.call('DEL', 1, 2)", 0), 2)
    # Within this time, the replicas free the fields.
    time.sleep(2)
    for it in neighbours:
        it.goes_on = False
        it.join()
    same([error for it in neighbours for error in it.errors], [])
    longest = max(it.longest for it in neighbours)
    if FIELDS >= 1_000_000:
        assert longest < 0.05 and before and terms(fleet) == before, (longest, before, terms(fleet))
    return f"others waited {longest * 1000:.0f} ms at most"


def check_expired_keys_and_a_lower_limit_free_memory(fleet):
    client, *_ = create(fleet, "brief", "--max-bytes 4MiB --eviction lru")
    client.pipeline(*(["SET", it, "x" * 900] for it in range(3000)))
    cli(fleet, "cache ns update brief --max-bytes 1MiB")
    eventually(lambda: 800 < client("DBSIZE") < 1100)
    client.pipeline(*(f"PEXPIRE {it} 1" for it in range(3000)))
    eventually(lambda: "used_memory:0\r" in client("INFO memory"))
