"""Hosts that share images, with a laptop's engine beside them, and counters of the bytes that travel."""

import contextlib
import http.client
import json
import re
import socket
import socketserver
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

from checks import eventually
from hosts import SCRIPTS, Hosts, running_hosts
from layers import COMMAND, MIB, Image, Layer, shell_layer, version_layer, write_archive

# The modern engine with the containerd store and with the classic one, and the machine's own: 20.10 on Debian 12.
EACH_ENGINE = ("modern", "classic", "system")
COPIES = 3
DISK_FLOOR_MIB = 64

Item = TypeVar("Item")
Result = TypeVar("Result")


def at_once(action: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(action, items))


def service(replicas: int = 1, **keys: object) -> dict[str, object]:
    deploy = {"replicas": replicas, "update_config": {"monitor": "200ms", "parallelism": replicas}}
    return {"network_mode": "none", "restart": "always", "deploy": deploy, **keys}


def get_json(server: Path, path: str) -> Any:
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(server))
        connection.request("GET", path)
        return json.load(connection.getresponse())


class Uplink(socketserver.ThreadingUnixStreamServer):
    """A socket that leads to a node's, and counts what clients send."""

    daemon_threads = True

    def __init__(self, path: Path, node: Path) -> None:
        super().__init__(str(path), socketserver.BaseRequestHandler)
        self.path, self.node = path, node
        self.sent: list[int] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        def copy(ends: tuple[socket.socket, socket.socket]) -> None:
            source, target = ends
            with contextlib.suppress(OSError):
                while piece := source.recv(MIB):
                    if source is request:
                        self.sent.append(len(piece))
                    target.sendall(piece)
                target.shutdown(socket.SHUT_WR)

        with socket.socket(socket.AF_UNIX) as node:
            node.connect(str(self.node))
            at_once(copy, [(request, node), (node, request)])


class ImageHosts(Hosts):
    """No host has a default route, so that a name such as `shop:dev` leads to no registry."""

    def form(self) -> None:
        self.settings["LONGSHORE_LIMITS_DISK_FLOOR"] = f"{DISK_FLOOR_MIB}MiB"
        self.files: Path = self.folder / "files"
        self.files.mkdir()
        self.uplink = Uplink(self.folder / "uplink.sock", self.folder / "1/longshore.sock")
        super().form()

    def start_node(self, number: int, *words: str) -> None:
        self.isolate(number)
        super().start_node(number, *words)

    def isolate(self, number: int) -> None:
        self.run(*self.within(number), "ip", "route", "flush", "exact", "0.0.0.0/0")

    def add_engine(self) -> int:
        """Starts an engine without a node, as on a laptop, and returns its number."""
        number = len(self.engines) + 1
        started = self.run(SCRIPTS / "docker-hosts", "up", str(number), "--format", "json", "--dir", self.folder / "h")
        laptop = json.loads(started.stdout)["hosts"][-1]
        self.engines.append(f"unix://{laptop['socket']}")
        self.networks.append(laptop["network"])
        self.addresses.append(laptop["address"])
        self.isolate(number)
        return number

    def alive(self) -> list[int]:
        return [number for number in self.numbers if self.nodes[number].poll() is None]

    def type(self, line: str, code: int = 0) -> str:
        """All that `longshore LINE` prints on the first host that is alive."""
        ended = self.run(self.longshore, "--data-dir", self.folder / str(self.alive()[0]), *line.split(), code=code)
        return ended.stdout + ended.stderr

    def type_beside(self, engine: int, line: str, *variables: str) -> str:
        """The same through the uplink, on a machine whose Docker is that engine."""
        command = [self.longshore, "--host", self.uplink.path, *line.split()]
        ended = self.run(*self.within(engine), "env", f"DOCKER_HOST={self.engines[engine - 1]}", *variables, *command)
        return ended.stdout + ended.stderr

    def view(self, line: str) -> Any:
        """The JSON of a command, or None if it fails."""
        return json.loads(self.attempt_on(self.alive()[0], *line.split(), "--format", "json").stdout or "null")

    def ask_engine(self, engine: int, path: str) -> Any:
        """For polling: a start of `docker` costs far more than the request."""
        return get_json(self.host_folder(engine) / "docker.sock", path)

    def ask_node(self, path: str) -> Any:
        """The same for the API of the first node that is alive."""
        return get_json(self.folder / str(self.alive()[0]) / "longshore.sock", path)

    def serve_git(self) -> str:
        """Serves the first host's folders over ssh, to the key in the secret `git-key`. Returns their URL."""
        home, url = self.folder, f"ssh://root@{self.addresses[0]}"
        if (home / "git-key").exists():
            return url
        for key in ("git-key", "host-key"):
            self.run("ssh-keygen", "-qt", "ed25519", "-N", "", "-f", home / key)
        settings = [f"ListenAddress {self.addresses[0]}", f"HostKey {home}/host-key", f"AuthorizedKeysFile {home}/git-key.pub"]
        (home / "sshd").write_text("\n".join([*settings, "StrictModes no", "PidFile none", "AuthenticationMethods publickey"]))
        self.run("mkdir", "-p", "/run/sshd")
        self.run(*self.within(1), "/usr/sbin/sshd", "-f", home / "sshd")
        self.run("sh", "-c", f"{self.longshore} --data-dir {home}/1 secret set git-key <{home}/git-key")
        return url

    # Images.

    def image(self, name: str, version: str, *layers: Layer) -> Image:
        """Without `layers`, it has a shell of its own below the version."""
        return Image(name, [*(layers or [shell_layer(self.files)]), version_layer(self.files, version)])

    def publish(self, name: str, version: str, *layers: Layer) -> Image:
        image = self.image(f"{self.registry}/{name}", version, *layers)
        image.publish(self.folder / "h/registry/data")
        return image

    def app_image(self, name: str) -> str:
        return self.run(SCRIPTS / "app-images", "push", self.registry, name).stdout.strip()

    def archive(self, image: Image) -> Path:
        return write_archive(image.layers[-1].file.with_suffix(".tar"), image.entries())

    def load(self, engine: int, image: Image) -> None:
        self.docker(engine, "load", "--input", str(archive := self.archive(image)))
        archive.unlink()

    def push(self, image: Image, code: int = 0) -> str:
        return self.type(f"image push {image.name} --archive {self.archive(image)}", code)

    def build(self, project: str, base: str, step: str = "true") -> dict[str, str]:
        """The `build` of a service. Each run of it gives another version."""
        (context := self.files / project).mkdir(exist_ok=True)
        steps = [f"FROM {base}", f"RUN {step} && cat /proc/sys/kernel/random/uuid >/version", f"CMD {json.dumps(COMMAND)}"]
        (context / "Dockerfile").write_text("\n".join(steps))
        return {"context": str(context), "network": "none"}

    def records(self, name: str) -> list[dict[str, Any]]:
        return [it for it in self.view("image ls") or [] if name in it["name"] or name in it["key"]]

    def copies(self, name: str) -> int:
        """Of the images with `name` in their names, the one with the fewest."""
        holders = [variant["holders"] for it in self.records(name) for variant in it["platforms"]]
        return min(map(len, holders), default=0)

    def until_copied(self, name: str, limit_s: float = 90) -> None:
        eventually(lambda: self.copies(name) >= min(COPIES, len(self.numbers)), limit_s)

    def has(self, engine: int, image: Image) -> bool:
        """Under any name."""
        listed = self.ask_engine(engine, "/images/json?all=1")
        roots = [self.ask_engine(engine, f"/images/{it['Id']}/json").get("RootFS", {}) for it in listed]
        return any(root.get("Layers") == [layer.diff_id for layer in image.layers] for root in roots)

    def prune(self) -> None:
        at_once(lambda number: self.docker(number, "image", "prune", "--all", "--force"), self.alive())

    # Projects.

    def compose_file(self, project: str, services: dict[str, Any]) -> Path:
        volumes: dict[str, object] = {mount.split(":")[0]: {} for it in services.values() for mount in it.get("volumes", [])}
        (file := self.files / f"{project}.yaml").write_text(
            json.dumps({"name": project, "services": services, "volumes": volumes})
        )
        return file

    def up(self, project: str, services: dict[str, Any], options: str = "", code: int = 0) -> str:
        return self.type(f"up -f {self.compose_file(project, services)} {options}", code)

    def home(self, project: str) -> int:
        return int(eventually(lambda: self.view(f"ls {project}"))["host"].removeprefix("p"))

    def running(self, number: int, project: str, name: str) -> list[str]:
        labels = {"com.docker.compose.project": project, "com.docker.compose.service": name}
        # The copy of a drill has the same labels.
        listed = [it for it in self.ask_engine(number, "/containers/json") if ".test-" not in it["Names"][0]]
        return [it["Id"] for it in listed if labels.items() <= it["Labels"].items()]

    def run_in(self, project: str, service: str, *command: str) -> str:
        [container] = self.running(home := self.home(project), project, service)
        return self.docker(home, "exec", container, *command)

    def until_idle(self, project: str) -> Any:
        """Returns the view of its session, once that has no job."""

        def idle() -> Any:
            view = self.view(f"project inspect {project}")
            return None if any(job["running"] for job in view["jobs"]) else view

        return eventually(idle, 900)

    def warm_standby(self, project: str) -> int | None:
        """The host whose volumes have the newest point."""
        view = self.view(f"project inspect {project}")
        warm = view["backup"]["warm"]
        return int(warm["node"].removeprefix("p")) if view["newest"] and warm["point"] == view["newest"]["id"] else None

    def versions(self, project: str, name: str = "web") -> dict[int, str]:
        """What the service's container on each host has printed."""

        def printed(number: int, container: str) -> str:
            return eventually(lambda: self.docker(number, "logs", container).split())[0]

        return {number: printed(number, it) for number in self.alive() for it in self.running(number, project, name)[:1]}

    def lose(self, number: int) -> None:
        self.power_off(number)
        # After a rebuild, a process outside the host stands for the first node.
        self.nodes[number].kill()
        self.nodes[number].wait()

    def fail_over(self, project: str) -> None:
        """Its host must be off."""
        words = f"project failover {project} --confirmed-off --yes"
        eventually(lambda: self.attempt_on(self.alive()[0], *words.split(), "--dry-run").returncode == 0)
        self.type(words)

    # The network.

    def set_registry(self, is_up: bool) -> None:
        self.run(SCRIPTS / "docker-hosts", "start" if is_up else "stop", "registry", "--dir", self.folder / "h")

    def served(self, path: str = "") -> Counter[int]:
        """The bytes that the registry has sent to each engine since its start, for requests with this in their paths."""
        sent: Counter[int] = Counter()
        for line in (self.folder / "h/registry/log").read_text().splitlines():
            found = re.search(r'remoteaddr="([\d.]+):.* http.request.uri=(\S+).* http.response.written=([1-9]\d*)', line)
            if found and path in found[2] and found[1] in self.addresses:
                sent[self.addresses.index(found[1]) + 1] += int(found[3])
        return sent

    def pullers(self, image: Image) -> set[int]:
        return set(self.served(image.layers[-1].file.name))

    def link(self, number: int | None) -> str:
        """The device that sends to a host. None: the one through which the registry sends."""
        return Path(self.networks[number - 1]).name if number else Path(self.networks[0]).name.split("-")[0]

    def received(self) -> Counter[int]:
        """All bytes on each host's link, with headers and the fleet's other messages."""
        return self.counters("tx_bytes")

    def sent(self) -> Counter[int]:
        return self.counters("rx_bytes")

    def counters(self, name: str) -> Counter[int]:
        return Counter({it: int(Path("/sys/class/net", self.link(it), "statistics", name).read_text()) for it in self.alive()})

    @contextlib.contextmanager
    def limited(self, number: int | None, mbit: int) -> Iterator[None]:
        """Limits a `link`."""
        self.run(*f"tc qdisc add dev {self.link(number)} root tbf rate {mbit}mbit burst {2 * mbit}k latency 50ms".split())
        try:
            yield
        finally:
            self.run("tc", "qdisc", "delete", "dev", self.link(number), "root")


@contextlib.contextmanager
def image_hosts(longshore: str, engines: Sequence[str], disk_gib: int = 0) -> Iterator[ImageHosts]:
    with running_hosts(longshore, len(engines), disk_gib, ImageHosts, engines) as hosts:
        assert isinstance(hosts, ImageHosts)
        try:
            yield hosts
        finally:
            # The logs of a failure stay, without gigabytes beside them.
            for file in [*hosts.files.iterdir(), *hosts.folder.glob("[0-9]*/layers/*.blob")]:
                with contextlib.suppress(OSError):
                    file.unlink()
