"""Measures HTTPS by host name beside other proxies, through a second host, and with many names and connections.

Usage: ingress-bench.py LONGSHORE TRAEFIK [ROUNDS]
"""

import contextlib
import os
import re
import resource
import socket
import ssl
import statistics
import sys
import time
from collections import defaultdict
from pathlib import Path
from string import Template

from applications import wait_for
from hosts import SCRIPTS, Hosts, require, running_hosts, seconds
from https_load import NAME, answered, deploy, processor_s, proxy_of

PROJECTS, NAMES_EACH, IDLE_CONNECTIONS = 10, 100, 10_000
PORTS = {"nginx": 8441, "haproxy": 8442, "caddy": 8443, "traefik": 8444, "longshore": 443, "through a peer": 443}
# The share of nginx's rate that Longshore should reach, with each client.
TARGETS = {"wrk": 0.9, "h2load": 0.6}


def start_others(hosts: Hosts, traefik: str) -> dict[str, list[int]]:
    """On the first host, with its certificate and its container. Returns their process ids."""
    folder, container = hosts.folder, hosts.docker(1, "ps", "--quiet").strip()
    backend = hosts.docker(1, "inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", container).strip()
    wait_for("the certificate", lambda: any(folder.glob("1/proxy/certificates/*")))
    values = {"backend": f"{backend}:80", "pem": next(folder.glob("1/proxy/certificates/*")), "folder": folder}
    for file in (SCRIPTS.parent / "tests/bench/proxies").iterdir():
        (folder / file.name).write_text(Template(file.read_text()).safe_substitute(values))
    commands = {
        "nginx": f"nginx -c {folder}/nginx.conf",
        "haproxy": f"haproxy -f {folder}/haproxy.cfg",
        "caddy": f"env HOME={folder} caddy run --config {folder}/Caddyfile --adapter caddyfile",
        "traefik": f"{traefik} --global.checknewversion=false --entrypoints.s.address=:8444 "
        f"--providers.file.filename={folder}/traefik.yaml",
    }
    started = {name: [hosts.spawn(name, *hosts.within(1), *line.split()).pid] for name, line in commands.items()}
    wait_for("the other proxies", lambda: hosts.run(*hosts.within(1), "ss", "-ltn").stdout.count(":844") == len(commands))
    return started


def compare(hosts: Hosts, pids: dict[str, list[int]], client: str, rounds: int) -> bool:
    rates: defaultdict[str, list[float]] = defaultdict(list)
    for name, port in list(PORTS.items()) * rounds:
        before = processor_s(pids[name])
        count = answered(hosts, client, f"{hosts.addresses[len(pids[name]) - 1]}:{port}")
        rates[name].append(count / (processor_s(pids[name]) - before))
    rate = {name: statistics.median(each) for name, each in rates.items()}
    print(f"{client}: requests for each second of processor time")
    for name, each in rates.items():
        print(f"  {name:15} {rate[name]:7,.0f} ({min(each):,.0f} to {max(each):,.0f})  {rate[name] / rate['nginx']:.2f} x nginx")
    share = rate["through a peer"] / rate["longshore"]
    print(f"  both proxies together reach {share:.0%} of the local rate", flush=True)
    return rate["longshore"] >= max(TARGETS[client] * rate["nginx"], rate["caddy"], rate["traefik"]) and share >= 0.4


def connect(hosts: Hosts, context: ssl.SSLContext, port: int = 443) -> ssl.SSLSocket:
    return context.wrap_socket(socket.create_connection((hosts.addresses[0], port), 30), server_hostname=NAME)


def time_handshakes(hosts: Hosts, context: ssl.SSLContext) -> None:
    def once(port: int) -> float:
        return seconds(lambda: connect(hosts, context, port).close())

    own, nginx = map(statistics.median, zip(*((once(443), once(PORTS["nginx"])) for _ in range(1000)), strict=True))
    count = len(hosts.show("ingress", "ls")["names"])
    print(f"a handshake with {count} names: {own * 1000:.2f} ms, {own / nginx:.2f} x that of nginx with one", flush=True)


def idle_kib(hosts: Hosts, context: ssl.SSLContext, number: int, protocol: str) -> float:
    """For each connection, after a request. Use a proxy once: it reuses the memory that it has freed."""
    status = Path(f"/proc/{proxy_of(hosts, number)}/status")
    # The preface, empty settings, their acknowledgement, and a GET of / in HPACK.
    http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex(
        "000000040000000000 000000040100000000 00000e010500000001 8287840109"
    )
    request = http2 + NAME.encode() if protocol == "h2" else f"GET / HTTP/1.1\r\nHost: {NAME}\r\n\r\n".encode()
    context.set_alpn_protocols([protocol])
    before = status.read_text()
    with contextlib.ExitStack() as stack:
        for _ in range(IDLE_CONNECTIONS):
            plain = socket.create_connection((hosts.addresses[number - 1], 443), 30)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client = stack.enter_context(context.wrap_socket(plain, server_hostname=NAME))
            client.sendall(request)
            while b"xxxxxxxx" not in (part := client.recv(4096)):
                require(part, "a connection has ended")
        require(len(os.listdir(status.parent / "fd")) > IDLE_CONNECTIONS, "the first connections have timed out")
        first, last = (int(re.findall(r"RssAnon:\s*(\d+)", text)[0]) for text in (before, status.read_text()))
    each = (last - first) / IDLE_CONNECTIONS
    print(f"{IDLE_CONNECTIONS} idle connections with {protocol}: {each:.1f} KiB each", flush=True)
    return each


def main(longshore: str, traefik: str, rounds: str = "5") -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with running_hosts(longshore) as hosts:
        hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "nginx")
        deploy(hosts, "shop", [NAME])
        own = [proxy_of(hosts, 1), proxy_of(hosts, 2)]
        pids = start_others(hosts, traefik) | {"longshore": own[:1], "through a peer": own}
        met = [compare(hosts, pids, client, int(rounds)) for client in TARGETS]
        context = ssl.create_default_context(cadata=hosts.command("ingress", "cert", "root").stdout)
        time_handshakes(hosts, context)
        names, began = [f"site-{number}.test" for number in range(PROJECTS * NAMES_EACH - 1)], time.monotonic()
        for project in range(PROJECTS):
            deploy(hosts, f"sites-{project}", names[project::PROJECTS])
        print(f"{len(names)} more names have their certificates after {time.monotonic() - began:.0f} s")
        time_handshakes(hosts, context)
        met += [idle_kib(hosts, context, *which) <= 40 for which in ((1, "http/1.1"), (3, "h2"))]
    require(all(met), "a target is missed")


main(*sys.argv[1:])
