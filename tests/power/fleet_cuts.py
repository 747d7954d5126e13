"""Three hosts on lossy disks write keys and take recovery points, while one, two or all of them lose power."""

import contextlib
import hashlib
import http.client
import itertools
import json
import os
import random
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from checks import eventually, same
from hosts import running_hosts
from image_hosts import ImageHosts, at_once
from lossy_disk import opened

DISK_GIB = 4
NAMESPACE = "ledger"
KEY_WRITERS_PER_HOST = 2
# A point shares the other files with earlier points, so it also depends on what they have stored.
FILES = 4
RESTORES = 9


@dataclass(frozen=True)
class Point:
    id: str
    host: int
    # The number of the newest write to the volume.
    number: int


def text_of(name, size):
    return hashlib.shake_128(name.encode()).hexdigest(size // 2)


def value_of(key):
    return text_of(key, 600)


def file_content(host, number):
    return text_of(f"{host}-{number}", 200_000)


def project_of(host):
    return f"shop{host}"


class PowerHosts(ImageHosts):
    def request(self, host, method, path, body=None):
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(30)
            connection.sock.connect(str(self.folder / str(host) / "longshore.sock"))
            connection.request(method, path, body, {"Content-Type": "application/octet-stream"})
            reply = connection.getresponse()
            content = reply.read()
            if reply.status != 200:
                raise http.client.HTTPException(f"{method} {path}: {reply.status} {content!r}")
            return json.loads(content)

    def container(self, host):
        (container,) = self.docker(host, "ps", "--quiet").split()
        return container

    def note(self, event):
        """`events.log` has the clock of the nodes' logs."""
        with open(self.folder / "events.log", "a") as log:
            log.write(f"{time.strftime('%T', time.gmtime())}.{int(time.time() % 1 * 1000):03} {event}\n")


@contextlib.contextmanager
def prepared(longshore, cuts):
    with running_hosts(longshore, disk_gib=DISK_GIB, kind=PowerHosts, lossy=True) as hosts:
        hosts.cuts = cuts
        yield hosts


def set_up(hosts):
    hosts.type(f"cache ns create {NAMESPACE} --consistency strong")
    hosts.publish("app:1", "1")
    hosts.volumes = {}
    for host in hosts.numbers:
        app = {
            "image": f"{hosts.registry}/app:1",
            "restart": "always",
            "network_mode": "none",
            "command": ["sh", "-c", "trap 'exit 0' TERM; busybox sleep 1000000 & wait"],
            "volumes": ["data:/data"],
            "deploy": {"update_config": {"monitor": "200ms"}},
        }
        file = hosts.files / project_of(host) / "compose.yaml"
        file.parent.mkdir()
        file.write_text(json.dumps({"name": project_of(host), "services": {"app": app}, "volumes": {"data": {}}}))
        hosts.type(f"up -f {file} --on p{host}")
        hosts.volumes[host] = Path(
            hosts.docker(host, "inspect", "-f", "{{(index .Mounts 0).Source}}", hosts.container(host)).strip()
        )
    # Docker does not sync the layers that it pulls.
    for host in hosts.numbers:
        hosts.sync_disk(host)


class Load:
    """An error is no acknowledgement, so the clients go on after one."""

    def __init__(self, hosts):
        self.hosts = hosts
        self.stop = threading.Event()
        self.keys = []
        self.points = []

    def write_keys(self, host, writer):
        for number in itertools.count():
            if self.stop.wait(0.02):
                return
            key = f"{host}-{writer}-{number}"
            with contextlib.suppress(OSError, http.client.HTTPException):
                self.hosts.request(host, "PUT", f"/v1/keys/{NAMESPACE}/{key}", value_of(key))
                self.keys.append(key)
                self.hosts.note(f"key {key}")

    def take_points(self, host):
        number = 0
        while not self.stop.wait(0.5):
            try:
                self.store_file(host, number)
            except OSError:
                continue
            taken = self.hosts.attempt_on(host, "point", "create", project_of(host), "--format", "json", limit_s=60)
            if taken.returncode == 0:
                self.points.append(Point(json.loads(taken.stdout)["id"], host, number))
                self.hosts.note(self.points[-1])
            number += 1

    def store_file(self, host, number):
        """Synced, so that each later point must have it."""
        volume = self.hosts.volumes[host]
        with open(volume / "partial", "w") as file:
            file.write(file_content(host, number))
            file.flush()
            os.fsync(file.fileno())
        os.rename(volume / "partial", volume / str(number % FILES))
        with opened(volume, os.O_RDONLY) as folder:
            os.fsync(folder)

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor(16) as pool:
            clients = [pool.submit(self.take_points, host) for host in self.hosts.numbers]
            for host, writer in itertools.product(self.hosts.numbers, range(KEY_WRITERS_PER_HOST)):
                clients.append(pool.submit(self.write_keys, host, writer))
            try:
                yield
            finally:
                self.stop.set()
            for client in clients:
                client.result()

    def await_progress(self):
        """Each cut must find new keys, and a new point of each project."""
        keys = len(self.keys)
        points = len(self.points)
        eventually(
            lambda: len(self.keys) > keys and {point.host for point in self.points[points:]} == set(self.hosts.numbers), 120
        )


def cut_power(hosts, load, count):
    """Returns the last point before the cut, which has had the least time to reach the disks."""
    victims = random.sample(hosts.numbers, count)
    time.sleep(random.uniform(0, 2))
    # Half of the cuts come right after a point's acknowledgement.
    if random.random() < 0.5:
        points = len(load.points)
        deadline = time.monotonic() + 5
        while len(load.points) == points and time.monotonic() < deadline:
            time.sleep(0.002)
    last = load.points[-1]
    hosts.note(f"cut {victims}")
    hosts.power_off_together(victims)
    time.sleep(random.uniform(0, 2))
    at_once(hosts.power_on, victims)
    hosts.note(f"on {victims}")
    return last


def require_keys(hosts, acknowledged):
    found = {}
    after = ""
    while True:
        page = hosts.request(1, "GET", f"/v1/keys/{NAMESPACE}?values=true&limit=1000{after}")
        found |= {entry["key"]["text"]: entry["value"]["text"] for entry in page["entries"]}
        if not page.get("next"):
            break
        after = f"&after={page['next']['text']}"
    same([key for key in acknowledged if key not in found], [])
    same([key for key, value in found.items() if value != value_of(key)], [])


def files_in(point):
    numbers = range(max(0, point.number - FILES + 1), point.number + 1)
    return {str(number % FILES): file_content(point.host, number) for number in numbers}


def require_intact(hosts, point):
    verified = json.loads(hosts.command("point", "verify", point.id, "--format", "json").stdout)
    # A repair would hide that one holder has lost its copy.
    assert {(holder["state"], holder["repaired"]) for holder in verified["holders"]} == {("complete", 0)}, verified
    name = str(point.number % FILES)
    assert hosts.command("point", "get", point.id, f"data:/{name}").stdout == files_in(point)[name], f"{point} has other data"


def require_restore(hosts, point):
    hosts.type(f"point restore {point.id} --yes")
    container = hosts.container(point.host)
    for name, content in files_in(point).items():
        restored = hosts.docker(point.host, "exec", container, "busybox", "cat", f"/data/{name}")
        assert restored == content, f"{point} has restored other data into {name}"


def check_acknowledged_keys_and_points_survive(hosts):
    load = Load(hosts)
    last_points = []
    with load.running():
        load.await_progress()
        for count in itertools.islice(itertools.cycle((3, 1, 2)), hosts.cuts):
            last_points.append(cut_power(hosts, load, count))
            hosts.until_all_are_alive()
            load.await_progress()

    require_keys(hosts, load.keys)
    listed = hosts.command("point", "ls", "--quiet").stdout.split()
    same([point for point in load.points if point.id not in listed], [])
    for point in load.points:
        require_intact(hosts, point)
    restored = random.sample(last_points, min(RESTORES, len(last_points)))
    for point in restored:
        require_restore(hosts, point)
    return f"{hosts.cuts} cuts kept {len(load.keys)} keys and {len(load.points)} points; {len(restored)} were restored"
