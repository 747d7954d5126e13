"""A deployed blueprint, as its operator and its clients see it."""

import contextlib
import http.client
import itertools
import json
import re
import shlex
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from urllib.parse import quote

from blueprint import READ_ONLY, SAVED, SHARED, ComposeFile
from ledger import Content, Ledger, Write

from checks import eventually, same

WRITE_PAUSE_S = 0.25
# In the output of each command that replaces volumes. Nothing has changed before it.
FIRST_STEP = "] validate"


def hinted_commands(text):
    return re.findall(r"(?:^|`)longshore ([^`\n]+)", text)


class Container:
    def __init__(self, host, details):
        self.host = host
        self.name = details["Config"]["Hostname"]
        self.started = datetime.fromisoformat(details["State"]["StartedAt"]).timestamp()
        self.variables = dict(it.split("=", 1) for it in details["Config"]["Env"])
        self.volumes = {it["Destination"]: it.get("Name") for it in details["Mounts"]}
        self.process = details["State"]["Pid"]

    def file(self, path):
        """The file as the container sees it. `docker exec` would cost far more."""
        return Path(f"/proc/{self.process}/root{path}")


class Production:
    def __init__(self, hosts, blueprint, first_host):
        self.hosts = hosts
        self.blueprint = blueprint
        self.name = blueprint.name
        self.first_host = first_host
        self.folder = hosts.files / self.name
        self.ledger = Ledger()
        self.markers = (f"w{it}" for it in itertools.count())
        self.transcript = []

    # Commands.

    def attempt(self, line):
        """Returns the exit code and all output."""
        alive = self.hosts.alive()
        host = self.first_host if self.first_host in alive else alive[0]
        self.transcript.append(f"{time.strftime('%T')} p{host}$ longshore {line:.200}")
        ended = self.hosts.attempt_on(host, *shlex.split(line), cwd=self.folder)
        printed = ended.stderr + ended.stdout
        self.transcript += [f"    {it:.400}" for it in printed.splitlines()[-30:]]
        return ended.returncode, printed

    def type(self, line, code=0):
        found, printed = self.attempt(line)
        assert found == code, f"`longshore {line:.200}` exited with {found}"
        return printed

    def insist(self, line):
        """If the command is refused, does what its hint says. That must work."""
        code, printed = self.attempt(line)
        if code == 0:
            return printed
        assert FIRST_STEP not in printed, f"`longshore {line}` has failed after it had begun"
        hint = printed.partition("hint: ")[2]
        if commands := hinted_commands(hint):
            return self.type(commands[0] + (" --yes" if "--yes" in line else ""))
        option = re.search(r"--force|--take-over", hint)
        assert option, f"`longshore {line}` is refused without a hint that can be typed"
        return self.type(f"{line} {option[0]}")

    def write_file(self, version=None):
        ComposeFile(self.blueprint, self.folder, self.hosts.files / f"{self.name}-paths").write(
            version or self.ledger.present.version
        )

    def deploy(self):
        for mount in self.blueprint.mounts_of(["external volume"]):
            self.hosts.docker(self.first_host, "volume", "create", f"{self.name}-{mount.source}")
        self.write_file()
        self.type(f"up --on p{self.first_host}")
        self.until_mirrored()
        self.verify()
        self.write()

    def session(self):
        return self.hosts.ask_node(f"/v1/sessions/{self.name}")

    def until_idle(self):
        eventually(lambda: not any(job["running"] for job in self.session()["jobs"]), 300)

    def mirror_view(self):
        return self.hosts.ask_node(f"/v1/sessions/{self.name}/mirror")

    def until_mirrored(self):
        """If its file asks for that. A conversion restarts containers."""
        if not self.blueprint.is_mirrored:
            return
        try:
            eventually(lambda: self.mirror_view().get("state") == "mirrored", 300)
        except AssertionError as error:
            raise AssertionError(f"it is not mirrored: {self.mirror_view()}") from error
        self.until_idle()

    def take_point(self, options=""):
        point = self.point_named_in(self.type(f"point create {self.name} {options}"))
        self.ledger.completed[point["taken_at_ms"]] = time.time()
        return point

    def point_named_in(self, printed):
        named = re.search(r"^(?:  point )?(pt-[\d-]+)", printed, re.MULTILINE)
        assert named, "the command names no recovery point"
        return self.hosts.ask_node(f"/v1/points/{named[1]}")

    # Containers.

    def listed(self, project):
        """The host and the summary of each running container."""
        query = quote(json.dumps({"label": [f"com.docker.compose.project={project}"]}))
        found = [
            (host, it) for host in self.hosts.alive() for it in self.hosts.ask_engine(host, f"/containers/json?filters={query}")
        ]
        return [(host, it) for host, it in found if ".test-" not in it["Names"][0]]

    def containers(self, project=None):
        """The newest container of each service."""
        listed = sorted(self.listed(project or self.name), key=lambda it: it[1]["Created"])
        newest = {it["Labels"]["com.docker.compose.service"]: (host, it["Id"]) for host, it in listed}
        missing = [service.name for service in self.servers() if service.name not in newest]
        assert not missing, f"these services do not run: {missing}"
        chosen = {service.name: newest[service.name] for service in self.servers()}
        return {
            name: Container(host, self.hosts.ask_engine(host, f"/containers/{it}/json")) for name, (host, it) in chosen.items()
        }

    def until_ready(self):
        def is_ready():
            view = self.hosts.ask_node(f"/v1/projects/{self.name}")
            runs = all(it["ready"] >= it["wanted"] for it in view["services"]) and len(self.listed(self.name)) == len(
                self.servers()
            )
            return runs and all(it.file("/ready").stat().st_mtime > it.started - 1 for it in self.containers().values())

        eventually(is_ready, 180)

    def servers(self):
        return [service for service in self.blueprint.services if not service.is_job]

    def front(self):
        return self.containers()[self.blueprint.services[0].name]

    def beside_the_data(self, suffix):
        return self.front().file(self.blueprint.services[0].mounts[0].ledger + suffix)

    # Writes.

    def write(self):
        """Writes a marker to every mount with data."""
        containers = self.containers()
        marker = next(self.markers)
        for service in self.servers():
            for mount in service.mounts_of(SAVED + SHARED):
                sent = time.time()
                with containers[service.name].file(mount.ledger).open("a") as file:
                    file.write(f"{marker}-{service.name}\n")
                self.ledger.add(Write(mount.ledger, f"{marker}-{service.name}", sent, time.time()))
        self.transcript.append(f"# wrote {marker}")

    def post(self, host):
        """Writes through the published port. Returns the write with the container that has acknowledged it, if any."""
        marker = next(self.markers)
        sent = time.time()
        connection = http.client.HTTPConnection(self.hosts.addresses[host - 1], self.blueprint.port, timeout=10)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", f"/cgi-bin/write?{marker}")
            if answer := re.fullmatch(r"stored by (\S+)\.", connection.getresponse().read().decode()):
                return {Write(self.blueprint.services[0].mounts[0].ledger, marker, sent, time.time()): answer[1]}
        return {}

    @contextlib.contextmanager
    def client(self):
        """Writes through each host in turn. Yields the acknowledged writes, which the caller must enter into the ledger."""
        acknowledged = {}
        enough = threading.Event()

        def keep_writing():
            hosts = itertools.cycle(self.hosts.alive())
            while self.blueprint.port and not enough.wait(WRITE_PAUSE_S):
                acknowledged.update(self.post(next(hosts)))

        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(keep_writing)
            try:
                yield acknowledged
            finally:
                enough.set()
            writing.result()

    def enter(self, writes):
        for write in writes:
            self.ledger.add(write)

    # Checks.

    def verify(self):
        containers = self.containers()
        self.verify_content(containers, self.ledger.present)
        for service in self.servers():
            self.ledger.compare(
                markers_in(containers[service.name], service.mounts_of(SHARED)), Content(0, self.ledger.all_writes)
            )
        if self.blueprint.state:
            same(self.hosts.ask_node(f"/v1/sessions/{self.name}/state")["state"], self.blueprint.state)
        if self.blueprint.port:
            acknowledged = self.post(self.hosts.alive()[-1])
            assert list(acknowledged.values()) == [containers[self.servers()[0].name].name], "its port does not lead to it"
            self.enter(acknowledged)

    def verify_content(self, containers, content):
        for service in self.servers():
            container = containers[service.name]
            self.ledger.compare(markers_in(container, service.mounts_of(SAVED)), content)
            if service.check:
                assert container.file("/ready").exists(), f"{service.name} is not healthy"
            else:
                eventually(container.file("/ready").exists)
            same((service.name, container.variables["VERSION"]), (service.name, str(content.version)))
            assert service.variables.items() <= container.variables.items(), f"{service.name} lacks variables"
            for mount in service.mounts_of(READ_ONLY):
                same(container.file(mount.ledger).read_text(), mount.content)

    def verify_order(self, since):
        containers = self.containers()
        for service in self.servers():
            started = containers[service.name].started
            for other in service.after:
                if other.check and started > since:
                    ready = containers[other.name].file("/ready").stat().st_mtime
                    assert ready <= started, f"{service.name} has started before {other.name} was healthy"

    def every_byte(self):
        containers = self.containers()
        found = {name: container.started for name, container in containers.items()}
        for service in self.servers():
            for mount in service.mounts:
                top = containers[service.name].file(mount.target)
                found |= {str(file): file.read_bytes() for file in [top, *top.rglob("*")] if file.is_file()}
        return found

    @contextlib.contextmanager
    def untouched(self):
        before = self.every_byte()
        yield
        changed = {name for name, _ in before.items() ^ self.every_byte().items()}
        assert not changed, f"a copy has changed production: {sorted(changed)}"


def markers_in(container, mounts):
    return {mount.ledger: set(container.file(mount.ledger).read_text().split()) for mount in mounts}
