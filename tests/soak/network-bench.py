"""Measures the way of a request through three hosts, and how many projects one host takes.

Usage: network-bench.py LONGSHORE network
       network-bench.py LONGSHORE connections [SECONDS [RATE]]
       network-bench.py LONGSHORE projects [COUNT]
"""

import contextlib
import http.client
import json
import os
import resource
import select
import socket
import statistics
import sys
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from hosts import NUMBERS, SCRIPTS, CheckError, Hosts, require, running_hosts

PORT, ENGINE_PORT = 8080, 8079
NAMED_WITHIN_S = 15
# Longer than a proxy holds a connection.
ANSWER_LIMIT_S = 10
# The load asks for its ports, since Linux would hold each for 60 s.
CLIENT_PORTS = range(10_000, 30_000)
WAITING_MAX = 10_000
# The deploys at each end whose median counts.
COMPARED = 5
NGINX = """worker_rlimit_nofile 20000;
events { worker_connections 16384; }
http {
    server {
        listen 80 backlog=4096;
        location / { access_log off; return 200 up; }
        location /private { access_log /dev/stdout; allow 172.16.0.0/12; deny all; }
    }
}
"""
QUICK = {"update_config": {"monitor": "1s"}}


def deploy(hosts: Hosts, name: str, content: dict[str, object], on: int = 1) -> None:
    file = hosts.folder / name / "compose.yaml"
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(content))
    hosts.command("deploy", "-f", str(file), "--on", f"p{on}")


def deploy_nginx(hosts: Hosts, *ports: object) -> None:
    image = hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "nginx").stdout.strip()
    config = {"source": "nginx", "target": "/etc/nginx/nginx.conf"}
    web = {"image": image, "restart": "always", "ports": [f"{PORT}:80", *ports], "configs": [config], "deploy": QUICK}
    web["x-longshore"] = {"allow": ["other"]}
    deploy(hosts, "site", {"services": {"web": web}, "configs": {"nginx": {"content": NGINX}}})


def busybox(hosts: Hosts, **more: object) -> dict[str, object]:
    command = ["sh", "-c", "trap exit TERM; mkdir -p /w; echo up >/w/index.html; httpd -f -h /w & wait"]
    return {"image": f"{hosts.registry}/longshore/small:1", "command": command, "restart": "always", "deploy": QUICK, **more}


def connect(hosts: Hosts, number: int, port: int = PORT) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(hosts.addresses[number - 1], port, timeout=ANSWER_LIMIT_S)


def status(connection: http.client.HTTPConnection, path: str = "/") -> int:
    connection.request("GET", path)
    response = connection.getresponse()
    response.read()
    return response.status


def on_host(hosts: Hosts, number: int, command: str) -> None:
    hosts.run("nsenter", f"--net={hosts.networks[number - 1]}", *command.split())


@contextlib.contextmanager
def rule(hosts: Hosts, number: int, words: str) -> Iterator[None]:
    on_host(hosts, number, f"iptables -I {words}")
    yield
    on_host(hosts, number, f"iptables -D {words}")


def await_health(hosts: Hosts, number: int, words: str, is_wanted: bool = True) -> None:
    began = time.monotonic()
    while True:
        # The exit code depends on what it finds.
        found = hosts.run("sh", "-c", '"$@" || true', "-", hosts.longshore, "--data-dir", hosts.folder / str(number), "health")
        took = time.monotonic() - began
        if (words in found.stdout) == is_wanted:
            print(f"health on p{number} {'says' if is_wanted else 'drops'} `{words}` after {took:.1f} s")
            return
        require(took < NAMED_WITHIN_S, f"health on p{number} is wrong about `{words}`:\n{found.stdout}")
        time.sleep(0.5)


def check_clients(hosts: Hosts) -> None:
    for number in NUMBERS:
        with contextlib.closing(connect(hosts, number)) as connection:
            require(status(connection, "/private") == 403, f"the private page is public on p{number}")
            client = connection.sock.getsockname()[0]
    logged = [line.split()[0] for line in hosts.docker(1, "logs", "site-web").splitlines() if "GET /private" in line]
    require(logged == [client] * len(NUMBERS), f"nginx has logged {logged} instead of {client}")
    print(f"through each host, the private page gives 403, and nginx logs {client}")


def check_free_ports(hosts: Hosts) -> None:
    """The engine takes the inner port of nginx and that of DNS, and names still lead to other hosts."""
    ports = [{"target": 81, "published": "80", "mode": "host"}, "53:53/udp"]
    asking = busybox(hosts, ports=ports, environment={"SITE": "web.site.internal"})
    deploy(hosts, "other", {"services": {"asking": asking}}, on=2)
    answer = hosts.docker(2, "exec", "other-asking", "busybox", "wget", "-qO-", "http://web.site.internal/")
    require(answer == "up", f"the name leads to {answer!r}")
    print("ports 80 and 53 are free for the engine")


def check_link(hosts: Hosts, directions: list[tuple[int, int]]) -> None:
    with contextlib.closing(connect(hosts, 2)) as kept, contextlib.ExitStack() as rules:
        status(kept)
        for source, sink in directions:
            rules.enter_context(rule(hosts, sink, f"INPUT -s {hosts.addresses[source - 1]} -p udp --dport 7403 -j DROP"))
        began = time.monotonic()
        with contextlib.closing(connect(hosts, 2)) as new:
            require(status(kept) == status(new) == 200, "a request has failed")
        print(f"without the links {directions}, an open and a new connection are served after {time.monotonic() - began:.1f} s")
        await_health(hosts, 2, "through a third host")
        rules.close()
        for number in (1, 2):
            await_health(hosts, number, "through a third host", is_wanted=False)
        require(status(kept) == 200, "a request has failed after the link has returned")


def network(hosts: Hosts) -> None:
    deploy_nginx(hosts)
    check_clients(hosts)
    check_free_ports(hosts)
    for directions in ([(1, 2), (2, 1)], [(2, 1)], [(1, 2)]):
        check_link(hosts, directions)
    for number, words, finding in [
        (1, "INPUT -p udp --dport 7403 -j DROP", "no request gets there"),
        (2, f"INPUT -p tcp --dport {PORT} -j DROP", "port-closed"),
        (3, "DOCKER-USER -i eth0 -j DROP", "port-exposed"),
    ]:
        with rule(hosts, number, words):
            await_health(hosts, number, finding)
        await_health(hosts, number, finding, is_wanted=False)
    on_host(hosts, 2, "nft add table inet wall")
    on_host(hosts, 2, "nft add chain inet wall input { type filter hook input priority 0 ; }")
    on_host(hosts, 2, f"nft add rule inet wall input tcp dport {PORT} reject")
    remedy = f"nft insert rule inet wall input tcp dport {PORT} accept"
    await_health(hosts, 2, remedy)
    on_host(hosts, 2, remedy)
    await_health(hosts, 2, remedy, is_wanted=False)
    # A reload of the firewall removes the proxy's tables too.
    on_host(hosts, 1, "nft flush ruleset")
    require(status(connect(hosts, 2), "/private") == 403, "the private page is public after a reload of the firewall")


@dataclass
class Request:
    socket: socket.socket
    deadline: float
    is_sent: bool = False


def load(address: str, server_port: int, seconds: int, rate: int) -> Counter[str]:
    """Opens connections at a fixed rate, whether earlier ones have ended or not. The client closes first."""
    outcomes: Counter[str] = Counter()
    requests: dict[int, Request] = {}
    poll, began, opened = select.epoll(), time.monotonic(), 0

    def end(file: int, outcome: str) -> None:
        outcomes[outcome] += 1
        requests.pop(file).socket.close()

    def begin(port: int) -> None:
        client = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        client.bind((address.rpartition(".")[0] + ".1", port))
        client.connect_ex((address, server_port))
        requests[client.fileno()] = Request(client, time.monotonic() + ANSWER_LIMIT_S)
        poll.register(client, select.EPOLLOUT)

    def advance(file: int, request: Request) -> None:
        if request.is_sent:
            end(file, "served" if request.socket.recv(4096).startswith(b"HTTP/1.1 200") else "wrong answer")
        else:
            request.socket.send(b"GET / HTTP/1.1\r\nHost: site\r\n\r\n")
            request.is_sent = True
            poll.modify(file, select.EPOLLIN)

    while opened < seconds * rate or requests:
        now = time.monotonic()
        while opened < min(now - began, seconds) * rate:
            if len(requests) < WAITING_MAX:
                begin(CLIENT_PORTS[opened % len(CLIENT_PORTS)])
            else:
                outcomes["not opened, since too many wait"] += 1
            opened += 1
        for file, _ in poll.poll(0.002):
            try:
                advance(file, requests[file])
            except OSError as error:
                end(file, type(error).__name__)
        while requests and requests[oldest := next(iter(requests))].deadline < now:
            end(oldest, "no answer")
    require(time.monotonic() - began < seconds + ANSWER_LIMIT_S, "this machine cannot make that many connections")
    return outcomes


def busy_seconds() -> float:
    """The processor time that this machine has used since its boot."""
    user, nice, system, _, _, interrupts, soft_interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + interrupts + soft_interrupts) / os.sysconf("SC_CLK_TCK")


def connections(hosts: Hosts, seconds: int = 120, rate: int = 5_000) -> None:
    """The engine's own port is the baseline: it shows the processor time that the client and nginx need."""
    deploy_nginx(hosts, {"target": 80, "published": str(ENGINE_PORT), "mode": "host"})
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    def serves_all(which: str, number: int, port: int, seconds: int) -> bool:
        began, before = time.monotonic(), busy_seconds()
        outcomes = load(hosts.addresses[number - 1], port, seconds, rate)
        busy = f"{(busy_seconds() - before) / (time.monotonic() - began):.2f} of {os.cpu_count()} cores were busy"
        print(f"{rate} connections a second for {seconds} s to {which}: {dict(outcomes)}; {busy}", flush=True)
        return set(outcomes) == {"served"}

    serves_all("the engine's own port", 1, ENGINE_PORT, min(seconds, 10))
    results = [serves_all("the container's host", 1, PORT, seconds), serves_all("another host", 2, PORT, seconds)]
    require(all(results), "connections have failed")


def projects(hosts: Hosts, count: int = 200) -> None:
    hosts.docker(1, "pull", str(busybox(hosts)["image"]))
    times = []
    for number in range(count):
        began = time.monotonic()
        deploy(hosts, f"site{number}", {"services": {"web": busybox(hosts, ports=[f"{PORT + number}:80"])}})
        times.append(time.monotonic() - began)
    for number in range(count):
        with contextlib.closing(connect(hosts, 1, PORT + number)) as connection:
            require(status(connection) == 200, f"site{number} does not answer")
    running = len(hosts.docker(1, "ps", "--quiet").split())
    require(running == count, f"the host runs {running} containers")
    first, last = statistics.median(times[:COMPARED]), statistics.median(times[-COMPARED:])
    print(f"{count} projects run on one host; the first deploys took {first:.2f} s, and the last {last:.2f} s")
    require(last <= 2 * first, "the last deploys took more than twice as long as the first")


def main() -> None:
    longshore, mode, *amounts = sys.argv[1:]
    try:
        with running_hosts(longshore) as hosts:
            if mode == "network":
                network(hosts)
            elif mode == "connections":
                connections(hosts, *map(int, amounts))
            else:
                projects(hosts, *map(int, amounts))
    except CheckError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
