"""Measures what grows with the size of a fleet: each part builds one of the usual size, and one of ten times that."""

import argparse
import json
import os
import re
import socket
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import cast

from hosts import Hosts, require, running_hosts, seconds, terminate
from parts import PartOptions, report, run_parts


@dataclass(frozen=True)
class Size:
    nodes: int
    engines: int
    groups: int
    # Each has four services and two names.
    projects: int
    containers: int
    # The containers on the host that dies.
    moved: int
    keys: int


# A failover needs a second engine. A namespace has at most 256 MiB in each group.
USUAL = Size(nodes=3, engines=2, groups=8, projects=50, containers=30, moved=5, keys=1_000_000)
TENFOLD = Size(nodes=30, engines=10, groups=32, projects=500, containers=300, moved=50, keys=10_000_000)
DYING_HOST = 2
# More would starve the nodes of processors, until they take each other for dead.
DEPLOYS_AT_ONCE = 2 * (os.cpu_count() or 1)
# The longest wait for a silent host, with `failover: auto`.
FAILOVER_WAIT_S = 6
TAGS = 250
IDLE_S = 30
WAIT_MAX_S = 600
# The figures that may not grow, and what noise may add to them.
IDLE, UPDATE = "idle node with its proxy, % of a core", "update, s"
NOISE = 1.25
RESTART = "a node's restart, s"
# The peer of the failover. It is Docker's time, so its growth is not judged.
ENGINES_ALONE = "the engines alone, s"
# How many times larger a figure may be at ten times the size. The others may grow tenfold.
GROWTH_MAX = {IDLE: NOISE, UPDATE: NOISE, RESTART: 3}


def wait_for(what: str, condition: Callable[[], object], pause_s: float = 0.1) -> None:
    end = time.monotonic() + WAIT_MAX_S
    while not condition():
        require(time.monotonic() < end, f"waited too long for {what}")
        time.sleep(pause_s)


class GrowingHosts(Hosts):
    """Hosts without an engine join after the deploys, each of which costs the shared processors something for every host."""

    def form(self) -> None:
        engines = self.engines
        self.engines = [it for it in engines if it != "none"]
        super().form()
        self.engines = engines

    def start_guard(self, number: int) -> None:
        if number in self.nodes:
            super().start_guard(number)

    def has_joined(self, number: int) -> bool:
        require(self.nodes[number].poll() is None, f"p{number} has ended")
        return answers(self, 0, number)

    def grow(self) -> None:
        token = re.findall(r"LSJ1\S*", self.command("token", "create", "--uses", "0").stdout)[0]
        for number in self.numbers[len(self.nodes) :]:
            self.start_node(number, "join", "--token", token, f"{self.addresses[0]}:7400")
            wait_for(f"p{number}", partial(self.has_joined, number))
            wait_for("the ring to settle", lambda: (self.show("ring", "show") or {}).get("settled"), 0.5)


def host_of(size: Size, number: int) -> int:
    others = [it for it in range(1, size.engines + 1) if it != DYING_HOST]
    return DYING_HOST if number < size.moved else others[number % len(others)]


def deploy(hosts: Hosts, size: Size, number: int, version: int = 0) -> None:
    unused = {"image": f"{hosts.registry}/longshore/small:1", "expose": [80], "deploy": {"replicas": 0}}
    web = unused | {
        "deploy": {"replicas": int(number < size.containers)},
        "command": ["sh", "-c", f"trap 'exit 0' TERM; echo {version} >index.html; httpd -f & wait"],
        "healthcheck": {"test": ["CMD", "busybox", "wget", "-qO-", "http://127.0.0.1/"], "interval": "1h"},
        "x-longshore": {"routes": [{"domain": f"site{number}.test", "tls": "off"}, {"domain": f"www.site{number}.test"}]},
    }
    file = hosts.folder / f"site{number}.json"
    file.write_text(json.dumps({"services": {"web": web, "api": unused, "mail": unused, "worker": unused}}))
    hosts.command("up", "-f", str(file), "-p", f"site{number}", "--on", f"p{host_of(size, number)}")


def answers(hosts: Hosts, number: int, host: int = 1) -> bool:
    connection = HTTPConnection(hosts.addresses[host - 1], timeout=1)
    try:
        connection.request("GET", "/", headers={"Host": f"site{number}.test"})
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


def write_keys(hosts: Hosts, size: Size) -> int:
    hosts.command("cache", "ns", "create", "bench", "--max-bytes", f"{256 * size.groups}MiB", "--default-ttl", "none")
    server = ["-p", "7401", "--user", "bench"]
    # Keys with one tag are in one group, so they fill its log entries. With more writers, some writes time out.
    for tag in range(TAGS):
        load = ["-q", "-c", "2", "-P", "500", "-n", str(size.keys // TAGS), "-r", "2000000000"]
        command = ["SET", f"{{{tag}}}__rand_int__", "value"]
        hosts.run(*hosts.within(1 + tag % size.nodes), "redis-benchmark", *server, "-a", "any", *load, *command)
    stored = int(hosts.run(*hosts.within(1), "redis-cli", *server, "--pass", "any", "DBSIZE").stdout)
    require(stored >= 0.99 * size.keys, f"the fleet has only {stored} keys")
    return stored


def fill(hosts: GrowingHosts, size: Size) -> None:
    began = time.monotonic()
    with ThreadPoolExecutor(DEPLOYS_AT_ONCE) as pool:
        for done, _ in enumerate(pool.map(partial(deploy, hosts, size), range(size.projects)), 1):
            if done % USUAL.projects == 0:
                report(f"{done} projects after {time.monotonic() - began:.0f} s")
    wait_for("the certificates", lambda: '"missing"' not in hosts.command("ingress", "ls", "--format", "json").stdout, 2)
    hosts.grow()
    report(f"{size.nodes} nodes after {time.monotonic() - began:.0f} s")
    if size.keys:
        report(f"{write_keys(hosts, size):,} keys after {time.monotonic() - began:.0f} s")


def processor_s(process: int) -> float:
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_mib(process: int) -> float:
    return int(re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{process}/status").read_text())[0]) / 1024


def at_rest(hosts: Hosts) -> dict[str, float]:
    """Means of all hosts."""
    processes = [it for number in hosts.numbers for it in (hosts.nodes[number].pid, *hosts.listeners(number, 443))]
    time.sleep(IDLE_S / 2)
    before = sum(map(processor_s, processes))
    took = seconds(lambda: time.sleep(IDLE_S))
    return {
        IDLE: 100 * (sum(map(processor_s, processes)) - before) / took / len(hosts.numbers),
        "their memory without the binary, MiB": sum(map(resident_mib, processes)) / len(hosts.numbers),
    }


def views(hosts: Hosts) -> dict[str, float]:
    overview = ["curl", "-sfo", os.devnull, "--unix-socket", str(hosts.folder / "1/longshore.sock"), "localhost/v1/overview"]
    calls = {"ls": partial(hosts.command, "ls"), "status": partial(hosts.command, "status")}
    calls["the dashboard's data"] = partial(hosts.run, *overview)
    rounds = []
    for _ in range(3):
        rounds.append({name: seconds(call) for name, call in calls.items()})
        # Nodes keep an answer for a moment.
        time.sleep(2)
    return {f"{name}, s": statistics.median(it[name] for it in rounds) for name in calls}


def restart_s(hosts: Hosts) -> float:
    """Of the node with the most memory, from its start until it lists the projects."""
    number = max(hosts.numbers, key=lambda it: resident_mib(hosts.nodes[it].pid))
    hosts.nodes[number].terminate()
    hosts.nodes[number].wait()
    hosts.start_node(number, "run")
    took = seconds(lambda: wait_for("the node", lambda: hosts.attempt_on(number, "ls").returncode == 0))
    hosts.until_all_are_alive()
    return took


def failover_s(hosts: Hosts, size: Size) -> float:
    """From the first request that fails until all projects of the dead host answer."""
    running = hosts.docker(DYING_HOST, "ps", "--quiet").split()
    require(len(running) == size.moved, f"the host that dies has {len(running)} containers")
    wait_for("the first project", partial(answers, hosts, 0))
    with ThreadPoolExecutor(1) as pool:
        cut, began = pool.submit(hosts.power_off, DYING_HOST), time.monotonic()
        while not cut.done() and answers(hosts, 0):
            time.sleep(0.05)
            began = time.monotonic()
        for number in range(size.moved):
            wait_for(f"site{number}", partial(answers, hosts, number))
        took = time.monotonic() - began
        cut.result()
    return took


def post(engine: Path, path: str, body: object) -> None:
    """Without the `docker` command, whose start would count as the engine's time."""
    with closing(HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(engine))
        connection.request("POST", path, json.dumps(body) if body else None, {"Content-Type": "application/json"})
        response = connection.getresponse()
        require(response.status < HTTPStatus.MULTIPLE_CHOICES, f"{path}: {response.read()!r}")


def engines_alone_s(hosts: Hosts, size: Size) -> float:
    """Stops the fleet. Then the engines that are left create and start as many networks and containers as a failover does."""
    survivors = [number for number in hosts.nodes if number != DYING_HOST]
    terminate([hosts.nodes[number].pid for number in survivors], "a node")
    terminate([proxy for number in survivors for proxy in hosts.proxies(number)], "a proxy")

    def start(number: int) -> None:
        engine = hosts.host_folder(host_of(size, size.moved + number)) / "docker.sock"
        name = f"alone{number}"
        command = ["busybox", "httpd", "-f"]
        post(engine, "/networks/create", {"Name": name, "IPAM": {"Config": [{"Subnet": f"192.168.{number}.0/24"}]}})
        container = {"Image": f"{hosts.registry}/longshore/small:1", "Cmd": command, "HostConfig": {"NetworkMode": name}}
        post(engine, f"/containers/create?name={name}", container)
        post(engine, f"/containers/{name}/start", None)

    with ThreadPoolExecutor(size.moved) as pool:
        return seconds(lambda: list(pool.map(start, range(size.moved))))


def measure(hosts: Hosts, size: Size) -> dict[str, float]:
    figures = at_rest(hosts) | views(hosts)
    updates = [seconds(partial(deploy, hosts, size, size.moved, version)) for version in (1, 2, 3)]
    figures |= {UPDATE: statistics.median(updates), RESTART: restart_s(hosts)}
    # Until the restarted node has its leaders and routes again.
    time.sleep(IDLE_S / 2)
    figures["failover, s"] = failover_s(hosts, size)
    return figures | {ENGINES_ALONE: engines_alone_s(hosts, size)}


@contextmanager
def filled_fleet(options: PartOptions, size: Size) -> Iterator[Hosts]:
    report(str(size))
    engines = options.kinds(size.engines, "modern") + ["none"] * (size.nodes - size.engines)
    os.environ["LONGSHORE_RING_GROUPS"] = str(size.groups)
    with running_hosts(options.longshore, size.nodes, kind=GrowingHosts, engines=engines) as hosts:
        fill(cast(GrowingHosts, hosts), size)
        yield hosts


def compare(options: PartOptions, *sizes: Size) -> None:
    figures = []
    for size in sizes:
        with filled_fleet(options, size) as hosts:
            figures.append(measure(hosts, size))
            report(", ".join(f"{name}: {value:.2f}" for name, value in figures[-1].items()))
    usual, large = figures
    for name in usual:
        report(f"{name}: {usual[name]:.2f} and {large[name]:.2f}, {large[name] / usual[name]:.1f} times")
    missed = [name for name in usual if name != ENGINES_ALONE and large[name] > usual[name] * GROWTH_MAX.get(name, 10)]
    require(not missed, f"these grow too fast: {'; '.join(missed)}")


def fleet(options: PartOptions) -> None:
    """30 nodes, 10 engines, 500 projects, 2,000 services, 300 containers, 1,000 names and 10 million keys"""
    compare(options, *(replace(size, keys=options.scaled(size.keys)) for size in (USUAL, TENFOLD)))


def projects(options: PartOptions) -> None:
    """only ten times the projects, services and names, so that nodes do not wait for the machine's processors"""
    usual = replace(USUAL, containers=USUAL.moved + 1, keys=0)
    compare(options, usual, replace(usual, projects=options.scaled(TENFOLD.projects)))


def failover(options: PartOptions) -> None:
    """a host with 50 projects dies among 30 nodes, beside the time in which the engines alone start 50 containers"""
    # Each engine needs a project, to have the image.
    count = max(options.scaled(TENFOLD.projects), TENFOLD.moved + TENFOLD.engines)
    size = replace(TENFOLD, projects=count, containers=min(count, TENFOLD.containers), keys=0)
    with filled_fleet(options, size) as hosts:
        time.sleep(IDLE_S / 2)
        ours = failover_s(hosts, size)
        theirs = engines_alone_s(hosts, size)
    report(f"the projects answer after {ours:.1f} s; the engines alone need {theirs:.1f} s")
    require(ours <= 1.5 * theirs + FAILOVER_WAIT_S, "the target is 1.5 times, plus the wait")


if __name__ == "__main__":
    run_parts(argparse.ArgumentParser(description=__doc__), PartOptions(), [fleet, projects, failover])
