"""Measures deploys, connections between hosts and first backups beside what people use today, in interleaved rounds."""

import argparse
import functools
import os
import shutil
import socket
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from fleet import until
from hosts import Hosts, require, running_hosts, seconds
from parts import PartOptions, peak_mib, report, run_parts
from ratios import record

# Each version answers with its number, and ends at once when it is told to.
SITE = """
services:
  web:
    image: {registry}/longshore/small:1
    ports: {ports}
    command: [sh, -c, "trap 'exit 0' TERM; echo {version} >index.html; truncate -s 512M large; httpd -f & wait"]
"""
HEALTH_CHECK = '    healthcheck: {test: [CMD, busybox, wget, -qO-, "http://127.0.0.1/"]}\n'
HAPROXY = """
defaults
  mode tcp
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen tunnel
  bind {bind}
  server next {server}
"""
POLL_S = 0.01
# A request whose first packet is lost waits a second, in which a later one may be answered.
REQUESTS_AT_ONCE = 128
MANY_FILES, FOLDER_FILES = 200_000, 1_000
PAUSE_ROUNDS = 7


class Shape(NamedTuple):
    files: int
    total_bytes: int


LARGE_FILES = {"1 GiB in 1,000 files": Shape(1000, 1 << 30), "1 GiB in one file": Shape(1, 1 << 30)}
SMALL_FILES = {"200,000 files of 1 KiB": Shape(MANY_FILES, MANY_FILES << 10)}


def write_site(hosts: Hosts, ports: str, version: int, more: str = "") -> Path:
    file = Path(hosts.folder, "compose.yaml")
    file.write_text(SITE.format(registry=hosts.registry, ports=ports, version=version) + more)
    return file


def request(address: tuple[str, int], path: str) -> socket.socket:
    connection = socket.create_connection(address, timeout=20)
    connection.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
    return connection


def version_at(address: tuple[str, int]) -> int | None:
    try:
        with request(address, "/") as connection:
            return int(connection.makefile("rb").read().split()[-1])
    except (OSError, IndexError, ValueError):
        return None


def until_it_answers(hosts: Hosts, command: list[str], address: tuple[str, int], version: int) -> tuple[float, int]:
    """The seconds until the first answer of that version, and the requests that have failed until the command's end."""
    began, answers = time.monotonic(), list[tuple[int | None, float]]()
    with ThreadPoolExecutor(REQUESTS_AT_ONCE) as pool:
        deploy = pool.submit(hosts.run, *command)
        while not (deploy.done() and answers and answers[-1][0] == version) and time.monotonic() < began + 60:
            pool.submit(lambda: answers.append((version_at(address), time.monotonic() - began)))
            time.sleep(POLL_S)
        deploy.result()
    require(version_at(address) == version, f"version {version} does not answer")
    return min(at for seen, at in answers if seen == version), sum(seen is None for seen, _ in answers)


def deploy(options: PartOptions) -> None:
    """from `up` until the new version answers, on three hosts, beside `docker compose up` on one of them"""
    with running_hosts(options.longshore) as hosts:
        hosts.command("pull", f"{hosts.registry}/longshore/small:1")
        file = str(write_site(hosts, "[]", 0))
        ours = [options.longshore, "--data-dir", str(hosts.folder / "1"), "up", "--on", "p1", "-f", file, "-p"]
        theirs = [os.environ["LONGSHORE_TEST_COMPOSE"], "--host", hosts.engines[0], "-f", file, "-p"]
        times, failed = dict[str, list[list[float]]](), [0, 0]
        for number in range(options.scaled(5)):
            commands = [[*ours, f"ours{number}"], [*theirs, f"theirs{number}", "up", "--detach"]]
            cases = {"first deploy": "", "update": "", "update with a health check": HEALTH_CHECK}
            for version, (name, more) in enumerate(cases.items()):
                times.setdefault(name, []).append([])
                for side, command in enumerate(commands):
                    port = 8000 + 2 * number + side
                    write_site(hosts, f'["{port}:80"]', version, more)
                    took, failures = until_it_answers(hosts, command, (hosts.addresses[0], port), version)
                    times[name][-1].append(took)
                    failed[side] += failures if version else 0
        report(f"failed requests during the updates: {failed[0]}; with Compose {failed[1]}")
        met = [record(name, "Compose", "s", rounds, 1.5) for name, rounds in times.items()]
        require(all(met) and not failed[0], "a target is missed")


def mib_per_s(address: tuple[str, int]) -> float:
    sizes, buffer = list[int](), bytearray(1 << 20)
    with request(address, "/large") as connection:
        took = seconds(lambda: sizes.extend(iter(functools.partial(connection.recv_into, buffer), 0)))
    require(sum(sizes) > 512 << 20, "the answer is cut off")
    return sum(sizes) / 2**20 / took


def connection(options: PartOptions) -> None:
    """one download through another host, beside two HAProxy joined by TLS"""
    with running_hosts(options.longshore, 2) as hosts:
        (far, near), key = hosts.addresses, hosts.folder / "haproxy.pem"
        hosts.command("up", "--on", "p1", "-p", "site", "-f", str(write_site(hosts, '["8000:80"]', 0, HEALTH_CHECK)))
        container = hosts.docker(1, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "site-web")
        hosts.run("openssl", "req", "-x509", "-nodes", "-subj", "/CN=tunnel", "-keyout", f"{key}.key", "-out", key)
        ends = [(f"{far}:8443 ssl crt {key}", f"{container.strip()}:80"), (f"{near}:8001", f"{far}:8443 ssl verify none")]
        for number, (bind, server) in enumerate(ends, 1):
            (hosts.folder / f"{number}.cfg").write_text(HAPROXY.format(bind=bind, server=server))
            hosts.spawn(f"haproxy-{number}", *hosts.within(number), "haproxy", "-f", hosts.folder / f"{number}.cfg")
        until("HAProxy", lambda: version_at((near, 8001)) == 0)
        rounds = [[mib_per_s((near, port)) for port in (8000, 8001)] for _ in range(options.scaled(7))]
        report(f"on the container's own host: {statistics.median(mib_per_s((far, 8000)) for _ in rounds):.0f} MiB/s")
        require(record("connection through another host", "two HAProxy", "MiB/s", rounds, 0.8), "the target is missed")


def start_with_files(hosts: Hosts, name: str, count: int, total_bytes: int) -> Path:
    """Runs a container on the first host, whose volume has random data in so many files. Returns the volume's folder."""
    placed = ["--name", name, "--session", name, "--on", "p1", "-v", f"{name}:/data", "--restart-on-failure"]
    # Without a health check, a restore would watch the new container for 10 s.
    checked = ["--health-cmd", "true", "--health-interval", "500ms"]
    hosts.command("op", "run", *placed, *checked, f"{hosts.registry}/longshore/small:1", "sleep", "3600")
    volume = hosts.show("session", "inspect", name)["volumes"][name]
    folder = Path(hosts.docker(1, "volume", "inspect", "--format", "{{.Mountpoint}}", volume).strip())
    for number in range(count):
        (parent := folder / str(number // FOLDER_FILES)).mkdir(exist_ok=True)
        (parent / str(number)).write_bytes(os.urandom(total_bytes // count))
    return folder


def backup_and_restore(hosts: Hosts, name: str, shape: Shape) -> dict[str, list[float]]:
    """The seconds of both programs, for new random data."""
    folder = start_with_files(hosts, name, shape.files, shape.total_bytes)
    scratch = hosts.folder / name
    restic = ["env", "RESTIC_PASSWORD=bench", "restic", "--no-cache", "--repo", str(scratch / "repository")]
    ours = [hosts.longshore, "--data-dir", str(hosts.folder / "1"), "point"]
    hosts.run(*restic, "init")
    commands = {
        "first backup": ([*ours, "create", name], [*restic, "backup", str(folder)]),
        "restore": (
            [*ours, "restore", name, "--as", f"{name}-copy", "--on", "p2"],
            [*restic, "restore", "latest", "--target", str(scratch / "restored")],
        ),
    }

    times = dict[str, list[float]]()
    for what, both in commands.items():
        times[what] = []
        for command in both:
            os.sync()
            times[what].append(seconds(functools.partial(hosts.run, *command)))
    shutil.rmtree(scratch)
    return times


def compare_with_restic(options: PartOptions, shapes: dict[str, Shape]) -> None:
    met = []
    for name, shape in shapes.items():
        with running_hosts(options.longshore) as hosts:
            rounds = [backup_and_restore(hosts, f"db{number}", shape) for number in range(options.scaled(3))]
        met += [record(f"{what} of {name}", "restic", "s", [it[what] for it in rounds], 0.9) for what in rounds[0]]
    require(all(met), "a target is missed")


def point(options: PartOptions) -> None:
    """the first backup of 1 GiB on two other hosts and its restore on one of them, beside restic with one folder"""
    compare_with_restic(options, LARGE_FILES)


def files(options: PartOptions) -> None:
    """the same with 200,000 small files"""
    compare_with_restic(options, SMALL_FILES)


def unchanged(options: PartOptions) -> None:
    """the pause and the node's memory in backups of 200,000 files, of which one has changed"""
    count = options.scaled(MANY_FILES)
    with running_hosts(options.longshore) as hosts:
        folder = start_with_files(hosts, "files", count, count << 10)
        # A file that was written in the last 2 s is read again.
        time.sleep(3)
        first_s = seconds(lambda: hosts.command("point", "create", "files"))
        node = hosts.nodes[1].pid
        report(f"the first backup: {first_s:.1f} s, {peak_mib(node):.0f} MiB")

        # This sets the peak back to the present size.
        Path(f"/proc/{node}/clear_refs").write_text("5")
        pauses, times = [], []
        for number in range(PAUSE_ROUNDS):
            (folder / f"new-{number}").write_text("new")
            times.append(seconds(lambda: hosts.command("point", "create", "files")))
            pauses.append(hosts.show("session", "inspect", "files")["newest"]["paused_ms"])
        pause = f"a pause of {statistics.median(pauses)} ms ({min(pauses)} to {max(pauses)})"
        report(f"later backups: {statistics.median(times):.1f} s, {pause}, {peak_mib(node):.0f} MiB")
        require(peak_mib(node) <= 200, "the target is 200 MiB")


if __name__ == "__main__":
    run_parts(argparse.ArgumentParser(description=__doc__), PartOptions(), [deploy, connection, point, files, unchanged])
