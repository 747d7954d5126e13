"""Hosts with an S3 server, which can lose everything and be rebuilt from it."""

import contextlib
import re
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

from checks import eventually
from hosts import SCRIPTS, Finished, running_hosts
from image_hosts import ImageHosts
from object_store import ObjectStore


class TargetHosts(ImageHosts):
    store: ObjectStore

    def place(self, bucket: str, identity: str = "admin") -> str:
        """The words that `target add` and `rebuild` share."""
        return f"s3://{bucket}/prod --endpoint {self.store.endpoint} --credentials-file {self.store.credentials(identity)}"

    def add_target(self, name: str, options: str = "") -> Path:
        """Makes a bucket of that name too. Returns a file with all that the command has printed."""
        self.store.make_bucket(name, lock="--lock" in options)
        key = Path(self.folder, f"{name}.key")
        key.write_text(self.type(f"target add {name} {self.place(name)} {options}"))
        return key

    def keys(self, bucket: str) -> list[str]:
        """The first thousand."""
        return re.findall(r"<Key>(.*?)</Key>", self.store.request("GET", f"/{bucket}?list-type=2")[1].decode())

    def change_object(self, method: str, bucket: str, key: str, body: bytes = b"") -> None:
        status, reply = self.store.request(method, f"/{bucket}/{quote(key)}", body=body)
        assert status in (200, 204), (status, reply)

    def copy_of(self, project: str) -> dict[str, Any]:
        """Empty if the project has no target."""
        return ((self.view(f"project inspect {project}") or {}).get("backup") or {}).get("offsite") or {}

    def point_and_copy(self, project: str) -> None:
        self.until_idle(project)
        self.type(f"point create {project}")
        self.type(f"target copy {project}")

    def until_snapshot(self) -> None:
        """Of the first target, from after this call."""
        began = time.monotonic()
        self.run("sh", "-c", f"echo {began} | {self.longshore} --data-dir {self.folder}/1 secret set fleet-wide")
        eventually(lambda: self.view("target ls")[0]["snapshot_age_ms"] / 1000 < time.monotonic() - began)

    def serial(self, trust: ssl.SSLContext, name: str) -> str | None:
        """That of the certificate with which the last host serves a name, if the service answers."""
        with trust.wrap_socket(socket.create_connection((self.addresses[-1], 443), 10), server_hostname=name) as stream:
            stream.sendall(f"GET / HTTP/1.1\r\nHost: {name}\r\n\r\n".encode())
            return str((stream.getpeercert() or {})["serialNumber"]) if re.match(rb"HTTP/1.1 [23]", stream.recv(100)) else None

    def lose_everything(self) -> None:
        """Leaves empty hosts without nodes, and no registry."""
        self.set_registry(is_up=False)
        self.cut_power()
        for number in self.numbers:
            node = self.folder / str(number)
            for folder in (node.resolve(), self.host_folder(number) / "data"):
                # The engine's own folder is a mount point.
                shutil.rmtree(folder, ignore_errors=True)
            if node.is_symlink():
                node.resolve().mkdir(0o700)
            self.run(SCRIPTS / "docker-hosts", "start", f"host-{number}", "--dir", self.folder / "h")
            self.isolate(number)
            assert not self.docker(number, "images", "--quiet") + self.docker(number, "volume", "ls", "--quiet")

    def rebuild_command(self, words: str) -> list[str | Path]:
        """As it is typed on the first host."""
        node = f"--name p1 --listen {self.addresses[0]}:7400 --api none --docker {self.engines[0]}"
        return [*self.within(1), self.longshore, "--data-dir", self.folder / "1", "rebuild", *words.split(), *node.split()]

    def rebuild(self, words: str) -> Finished:
        """Also does what it prints for the other hosts."""
        command = self.rebuild_command(f"{words} --hosts {len(self.numbers)}")
        process, log = self.spawn("rebuild", *command), self.folder / "rebuild.log"
        # The node that it starts ends with its host.
        self.nodes[1] = self.spawn("first", "sleep", "infinity")
        eventually(lambda: process.poll() is not None or re.search(r"longshore join|restoring", log.read_text()))
        for join in re.findall(r"longshore (join .*)", log.read_text()):
            for number in self.numbers[1:]:
                self.start_node(number, *join.split())
        for number in self.numbers:
            eventually((self.folder / str(number)).is_dir)
            self.start_guard(number)
        return subprocess.CompletedProcess(command, process.wait(1800), log.read_text(), "")


@contextlib.contextmanager
def target_hosts(longshore: str, engines: Sequence[str], disk_gib: int = 0) -> Iterator[TargetHosts]:
    with running_hosts(longshore, len(engines), disk_gib, TargetHosts, engines) as hosts:
        assert isinstance(hosts, TargetHosts)
        # It listens beside the registry, where all hosts reach it.
        with ObjectStore(hosts.registry.split(":")[0], hosts.folder) as hosts.store:
            yield hosts
