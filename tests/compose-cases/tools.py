"""Compose and Longshore behind one interface, each on a host of its own."""

import contextlib
import json
import os
import shutil
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from engine import TIMEOUT_S, Engine

DOCKER_HOSTS = Path(__file__).resolve().parents[2] / "scripts/docker-hosts"

# A program for probes, on the host and in images. Compose returns before a server listens.
FETCH = """#!/bin/sh
for _ in $(seq 25); do
    timeout 10 busybox wget -qO- "$1" 2>/dev/null && exit
    sleep 0.2
done
echo "no answer from $1"
"""

Result = subprocess.CompletedProcess[str]


def until(condition: Callable[[], object], seconds: float = TIMEOUT_S) -> bool:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


@dataclass
class Host:
    """An engine of `scripts/docker-hosts --bridges`, and the network namespace around it."""

    engine: Engine
    pid: int
    address: str
    registry: str
    folder: Path

    def enter(self) -> list[str]:
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net"]

    def variables(self) -> dict[str, str]:
        """All that a command gets: no proxy, login or setting of the user reaches it."""
        return {
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "DOCKER_HOST": f"unix://{self.engine.path}",
            "HOST": self.folder.name,
            "ADDRESS": self.address,
            "REGISTRY": self.registry,
        }

    def run(
        self,
        command: Sequence[str],
        folder: Path | None = None,
        variables: Mapping[str, str] | None = None,
        stdin: str = "",
    ) -> Result:
        return subprocess.run(
            [*self.enter(), *command],
            cwd=folder or self.folder,
            env={**self.variables(), **(variables or {})},
            input=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=TIMEOUT_S,
            check=False,
        )

    def shell(self, script: str, folder: Path, variables: Mapping[str, str]) -> None:
        result = self.run(["sh", "-ec", script], folder, variables)
        if result.returncode:
            raise RuntimeError(f"`{script}` has failed: {result.stdout}")


@contextlib.contextmanager
def running_hosts(count: int, folder: Path) -> Iterator[list[Host]]:
    place = ["--dir", str(folder / "engines")]
    options = ["--bridges", "--no-install", "--large-mib", "1", "--format", "json"]
    up = [str(DOCKER_HOSTS), "up", str(count), *options, "--until-exit-of", str(os.getpid())]
    try:
        state = json.loads(subprocess.check_output([*up, *place]))
        registry, hosts = state["registry"]["address"], []
        for host in state["hosts"]:
            home = folder / host["name"]
            home.mkdir()
            hosts.append(Host(Engine(host["socket"]), host["pid"], host["address"], registry, home))
        yield hosts
    finally:
        subprocess.run([str(DOCKER_HOSTS), "down", *place], check=False)


@dataclass
class Up:
    """One `docker compose up`, in Compose's words."""

    options: Sequence[str] = ()
    """Those before `up`, such as `-f` and `--profile`."""
    arguments: Sequence[str] = ()
    """Those after it: services, and options such as `--build`."""


@dataclass
class Tool(ABC):
    program: str
    host: Host

    @abstractmethod
    def up(self, project: str, up: Up) -> list[str]:
        """The command line."""

    def remove(self, project: str) -> None:
        """Frees the project's subnets: an engine has only 30."""
        engine = self.host.engine
        for container in engine.of_project("/containers/json", project):
            engine.request("DELETE", f"/containers/{container['Id']}?force=1")
        for network in engine.of_project("/networks", project):
            with contextlib.suppress(LookupError):  # Longshore removes them too.
                engine.request("DELETE", f"/networks/{network['Id']}")


class Compose(Tool):
    def up(self, project: str, up: Up) -> list[str]:
        return [self.program, "-p", project, *up.options, "up", "--detach", *up.arguments]


class Longshore(Tool):
    def command(self, *words: str) -> list[str]:
        return [self.program, "--data-dir", str(self.host.folder / "node"), *words]

    def up(self, project: str, up: Up) -> list[str]:
        # `deploy` always waits, and builds whatever has changed.
        spelling = {"--remove-orphans": ["--prune"], "--wait": [], "--build": []}
        arguments = [ours for word in up.arguments for ours in spelling.get(word, [word])]
        return self.command("deploy", "-p", project, *up.options, *arguments)

    def remove(self, project: str) -> None:
        self.host.run(self.command("deploy", "rm", project))
        super().remove(project)

    @contextlib.contextmanager
    def running_node(self) -> Iterator[None]:
        host = self.host
        listen = ["--listen", f"{host.address}:7400", "--api", "none", "--api-tls", "none"]
        init = self.command(
            "init", *listen, "--default-backups", "off", "--docker", f"unix://{host.engine.path}"
        )
        # The node must not outlive a test that is killed.
        command = [*host.enter(), "setpriv", "--pdeathsig", "TERM", *init]
        with (host.folder / "node.log").open("w") as log:
            node = subprocess.Popen(command, stdout=log, stderr=log, env=host.variables())
        try:
            if not until(lambda: host.run(self.command("deploy", "ls")).returncode == 0):
                raise RuntimeError(f"the node has not started; see {log.name}")
            yield
        finally:
            node.terminate()
            node.wait()


def import_busybox(host: Host, images: Mapping[str, Sequence[str]]) -> None:
    """Makes images with all of busybox's programs. Each name has its Dockerfile instructions."""
    root = host.folder / "image"
    for name in ("bin", "etc", "tmp"):
        (root / name).mkdir(parents=True, exist_ok=True)
    (root / "tmp").chmod(0o1777)
    shutil.copy("/bin/busybox", root / "bin")
    for folder in (root / "bin", host.folder / "bin"):
        folder.mkdir(exist_ok=True)
        (folder / "fetch").write_text(FETCH)
        (folder / "fetch").chmod(0o755)
    programs = subprocess.check_output(["/bin/busybox", "--list"], text=True).split()
    for program in set(programs) - {path.name for path in (root / "bin").iterdir()}:
        (root / "bin" / program).symlink_to("busybox")
    host.shell("tar -C image -cf image.tar .", host.folder, {})
    for name, instructions in images.items():
        changes = [word for instruction in instructions for word in ("--change", instruction)]
        host.run(["docker", "import", *changes, "image.tar", name]).check_returncode()
