"""Projects on three engines with networks of their own. Usage:

deploy-bench.py LONGSHORE OLDER_LONGSHORE IMAGE SOCKET_1 ADDRESS_1 SOCKET_2 ADDRESS_2 SOCKET_3 ADDRESS_3

Measures failed requests during updates, restarts and an upgrade from the older release; the time of a failover; and the proxy
beside a port that Docker publishes, with and without a limit on the link.
LONGSHORE_COMPOSE_FILES names folders with compose files of others, separated by colons: each gets a dry run.
"""

import contextlib
import os
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fleet import Fleet, running_fleet, until

LONGSHORE, OLDER, IMAGE, *HOSTS = sys.argv[1:]
SOCKETS, ADDRESSES = HOSTS[0::2], HOSTS[1::2]
RATE, FAILOVERS, ROUNDS, LARGE_MIB = 200, 7, 9, 512
SITE = """
services:
  web:
    image: {image}
    restart: always
    ports: ["8080:80"]
    command: [sh, -c, "trap 'exit 0' TERM; {before}; mkdir /w; echo {version} >/w/index.html; httpd -f -h /w & wait"]
    healthcheck: {{test: [CMD, busybox, wget, -qO-, "http://127.0.0.1/"], interval: 1s}}
"""
SPEED = f"""
services:
  speed:
    image: {IMAGE}
    ports: ["9001:80", "9003:81", {{target: 80, published: 9002, mode: host}}, {{target: 81, published: 9004, mode: host}}]
    command: [sh, -c, "trap 'exit 0' TERM; mkdir /w; truncate -s {LARGE_MIB}M /w/large; httpd -h /w; nc -ll -p 81 -e cat & wait"]
    deploy: {{update_config: {{monitor: 1s}}}}
"""


def namespace(host):
    _, high, low, last = map(int, ADDRESSES[host].split("."))
    return f"lh{(high - 200) * 256 + low}-{last - 10}"


class Hosts(Fleet):
    """Each node runs in the network of its engine."""

    def __init__(self, folder):
        super().__init__(OLDER, folder, SOCKETS, 0, None)
        self.addresses = ADDRESSES

    def start(self, name, *command):
        super().start(name, "nsenter", f"--net=/run/netns/{namespace(name - 1)}", *command)

    def restart(self, host):
        self.processes[host].terminate()
        self.processes[host].wait()
        self.start_node(host + 1, "run")
        self.processes[host] = self.processes.pop()
        until("the node to return", lambda: self.run(host, "deploy", "ls").returncode == 0)

    def run(self, host, *words, **options):
        return subprocess.run([self.longshore, "--data-dir", self.folder / str(host + 1), *words], capture_output=True, text=True, **options)

    def deploy(self, name, text, *words, code=0):
        (self.folder / "compose.yaml").write_text(text)
        ended = self.run(0, "deploy", "-f", self.folder / "compose.yaml", "-p", name, *words)
        if ended.returncode != code:
            sys.exit(f"a deploy of {name} has ended with {ended.returncode}:\n{ended.stderr}")

    def site(self, version, *words, before="true", code=0):
        self.deploy("site", SITE.format(image=IMAGE, version=version, before=before), *words, code=code)

    def proxies(self, host):
        """The programs that run as the proxy of a host."""
        found = subprocess.run(["pgrep", "-af", f" proxy --data-dir {self.folder / str(host + 1)}$"], capture_output=True, text=True)
        return [Path(line.split()[1]) for line in found.stdout.splitlines()]

    def upgrade(self, host):
        self.longshore = LONGSHORE
        self.restart(host)
        until("the proxy to be replaced", lambda: self.proxies(host) == [Path(LONGSHORE).resolve()])


def get(host, port=8080, path="/"):
    """The number of bytes of the answer. Raises OSError unless its status is 200."""
    with socket.create_connection((ADDRESSES[host], port), timeout=20) as connection:
        connection.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        buffer = bytearray(1 << 20 if path == "/large" else 4096)
        size = connection.recv_into(buffer)
        if b" 200 " not in buffer[:16]:
            raise OSError(f"answer: {bytes(buffer[:size][:40])}")
        return size + sum(iter(lambda: connection.recv_into(buffer), 0))


def under_requests(what, work):
    """Requests begin at a fixed rate, however long earlier ones take."""
    is_done, requests = threading.Event(), []

    def timed(host):
        began = time.monotonic()
        get(host)
        return time.monotonic() - began

    with ThreadPoolExecutor(512) as pool:

        def send():
            began = time.monotonic()
            while not is_done.wait(max(0, began + len(requests) / RATE - time.monotonic())):
                requests.append(pool.submit(timed, len(requests) % 3))

        sender = threading.Thread(target=send)
        sender.start()
        try:
            work()
            time.sleep(1)
        finally:
            is_done.set()
            sender.join()
    errors = [request.exception() for request in requests if request.exception()]
    slowest = max(request.result() for request in requests if not request.exception())
    print(f"{what}: {len(errors)} of {len(requests)} requests failed; the slowest took {slowest:.2f} s", *errors[:1], flush=True)
    return not errors


def running_containers():
    return [it for engine in SOCKETS for it in subprocess.check_output(["docker", "-H", f"unix://{engine}", "ps", "-q"]).split()]


def failover_times(hosts, node_dies):
    """The link of the host is cut, which is all that others see of its death.

    Raises OSError if a request fails.
    """
    times = []
    for number in range(FAILOVERS):
        dying = 1 + number % 2
        hosts.site(9, "--on", f"p{dying + 1}")
        until("the container on the former host to go", lambda: len(running_containers()) == 1)
        subprocess.run(["ip", "link", "set", namespace(dying), "down"], check=True)
        began = time.monotonic()
        try:
            get(0)
            times.append(time.monotonic() - began)
            if node_dies:
                hosts.processes[dying].kill()
        finally:
            subprocess.run(["ip", "link", "set", namespace(dying), "up"], check=True)
        if node_dies:
            hosts.restart(dying)
        until("the host to return", lambda: all(node["state"] == "alive" for node in hosts.show("node", "ls")["nodes"]))
        until("its container to go", lambda: len(hosts.ask("op", "ps", "-q").split()) == 1)
    return times


def failovers(hosts):
    times = failover_times(hosts, node_dies=True)
    print(f"a request after the death of the host is served after {statistics.median(times):.2f} s, at most {max(times):.2f} s")
    # A return without a restart is a false alarm. Each one doubles the fleet's wait.
    after_false_alarms = failover_times(hosts, node_dies=False)
    print("if only the links are cut, again and again:", ", ".join(f"{it:.1f} s" for it in after_false_alarms))
    return max(times) <= 5


def throughput(host, port):
    began = time.monotonic()
    return get(host, port, "/large") / (time.monotonic() - began) / 2**20


def round_trip_ms(host, port):
    with socket.create_connection((ADDRESSES[host], port)) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        times = []
        for _ in range(500):
            began = time.perf_counter()
            connection.send(b"x")
            connection.recv(1)
            times.append(1e3 * (time.perf_counter() - began))
    return statistics.median(times)


def compare(link):
    ways = {"direct": (0, 9002), "proxy": (0, 9001), "from another host": (1, 9001)}
    rounds = [{way: (throughput(host, port), round_trip_ms(host, port + 2)) for way, (host, port) in ways.items()} for _ in range(ROUNDS)]
    medians = {way: [statistics.median(it[way][at] for it in rounds) for at in (0, 1)] for way in ways}
    for way, (rate, ms) in medians.items():
        more = ms - medians["direct"][1]
        print(f"{link}, {way}: {rate:.0f} MiB/s ({rate / medians['direct'][0]:.0%}), {ms:.3f} ms (+{more:.3f})", flush=True)
    return medians["proxy"][0] >= 0.8 * medians["direct"][0] and medians["proxy"][1] <= medians["direct"][1] + 0.3


def speed(hosts):
    """Without a limit, client, server and proxy compete for the processors of this machine."""
    hosts.deploy("speed", SPEED, "--on", "p1")
    queue = ["tc", "-netns", namespace(0), "qdisc"]
    subprocess.run([*queue, *"add dev eth0 root tbf rate 10gbit burst 4mb latency 20ms".split()], check=True)
    is_met = compare("10 Gbit/s")
    subprocess.run([*queue, *"del dev eth0 root".split()], check=True)
    is_met &= compare("no limit")
    hosts.run(0, "deploy", "rm", "speed")
    return is_met


def dry_runs(folder):
    """On nodes without engines, so that no registry is asked."""
    names = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
    files = sorted(path.absolute() for path in Path(folder).rglob("*") if path.name in names)
    with running_fleet(LONGSHORE) as fleet:
        command = [LONGSHORE, "--data-dir", fleet.folder / "1", "deploy", "--dry-run", "--file"]
        options = {"capture_output": True, "text": True, "env": {"HOME": "/nonexistent"}}
        ended = [subprocess.run([*command, file], cwd=file.parent, **options) for file in files]
    failed = [it.stderr.strip().splitlines() for it in ended if it.returncode != 0]
    print("".join(f"    {line}\n" for lines in failed for line in lines if line.startswith("error:")), end="")
    print(f"{folder}: {len(files) - len(failed)} of {len(files)} files pass a dry run", flush=True)
    return len(failed) <= 0.02 * len(files)


@contextlib.contextmanager
def running_hosts():
    """Proxies end when their data folders are removed."""
    with tempfile.TemporaryDirectory(prefix="longshore-bench-") as folder:
        hosts = Hosts(Path(folder))
        try:
            hosts.form()
            yield hosts
        finally:
            for process in hosts.processes:
                process.send_signal(signal.SIGTERM)
            for process in hosts.processes:
                process.wait()


def main():
    are_met = [dry_runs(folder) for folder in os.environ.get("LONGSHORE_COMPOSE_FILES", "").split(":") if folder]
    with running_hosts() as hosts:
        hosts.site(1)
        are_met.append(under_requests("upgrades of all nodes and proxies", lambda: [hosts.upgrade(host) for host in range(3)]))
        are_met.append(speed(hosts))
        are_met.append(under_requests("3 updates", lambda: [hosts.site(version) for version in (2, 3, 4)]))
        are_met.append(under_requests("a rollback", lambda: hosts.site(5, before="exit 1", code=1)))
        are_met.append(under_requests("restarts of all nodes", lambda: [hosts.restart(host) for host in range(3)]))
        are_met.append(failovers(hosts))
        hosts.run(0, "deploy", "rm", "site")
    return all(are_met)


sys.exit(0 if main() else 1)
