"""Hosts of `scripts/docker-hosts --bridges`, each with an engine, and a node and a guard under the limits of their units."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from fleet import Fleet, until
from lossy_disk import Switch

HARNESS = Path(__file__).resolve().parent
SCRIPTS = HARNESS.parents[1] / "scripts"
# The hosts of a fleet of the usual size.
NUMBERS = (1, 2, 3)
COMMAND_LIMIT_S = 600
# TimeoutStopSec of packaging/longshore.service.
STOP_LIMIT_S = 60
# The engines' sockets are far below TMPDIR, and the path of a unix socket has at most 107 bytes.
TMPDIR_LENGTH_MAX = 16

Finished = subprocess.CompletedProcess[str]


class CheckError(Exception):
    """The product has not done what the benchmark expects."""


def require(condition: object, complaint: str) -> None:
    if not condition:
        raise CheckError(complaint)


def seconds(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def arguments_of(process: int) -> list[str]:
    """Empty if it has ended."""
    try:
        return Path(f"/proc/{process}/cmdline").read_text().split("\0")[:-1]
    except OSError:
        return []


def terminate(processes: list[int], what: str) -> None:
    """Sends SIGTERM to all, and waits for their ends."""
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGTERM)
    deadline = time.monotonic() + STOP_LIMIT_S
    while any(map(arguments_of, processes)):
        require(time.monotonic() < deadline, f"{what} has not ended within {STOP_LIMIT_S} s of SIGTERM")
        time.sleep(0.05)


class Hosts(Fleet):
    """Host N has the node pN. All commands and their output go to `commands.log` in the folder."""

    closed = ("--api", "none")

    def __init__(self, longshore: str, folder: Path, state: dict[str, Any]) -> None:
        self.registry: str = state["registry"]["address"]
        self.networks: list[str] = [host["network"] for host in state["hosts"]]
        variables = {"REGISTRY": f"{self.registry}/library", "DOCKER_CONFIG": f"{state['dir']}/client"}
        super().__init__(longshore, folder, [host["socket"] for host in state["hosts"]], 0, variables)  # type: ignore[no-untyped-call]
        self.addresses = [host["address"] for host in state["hosts"]]
        self.numbers = range(1, len(self.addresses) + 1)
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.guards: dict[int, subprocess.Popen[bytes]] = {}
        # Variables for the nodes, and the programs that run beside the hosts.
        self.settings: dict[str, str] = {}
        self.others: list[subprocess.Popen[bytes]] = []

    def host_folder(self, number: int) -> Path:
        return Path(self.folder, "h", f"host-{number}")

    def within(self, number: int) -> list[str]:
        """The words before a command that runs in the network of a host."""
        return ["nsenter", f"--net={self.networks[number - 1]}"]

    def start_unit(self, number: int, unit: str, *command: str | Path) -> subprocess.Popen[bytes]:
        places = [f"/var/lib/longshore={self.folder / str(number)}", f"/var/lib/docker={self.host_folder(number)}/data"]
        limited = [sys.executable, "-S", f"{HARNESS}/unit.py", f"{SCRIPTS.parent}/packaging/{unit}", *places, "--"]
        variables = os.environ | self.founding | self.settings
        with open(self.folder / f"{number}.log", "a") as log:
            entered = [*self.within(number), *limited, *command]
            # A session of its own, as a service has: Linux shares the processors between sessions first.
            process = subprocess.Popen(
                entered, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True, env=variables
            )
        self.processes.append(process)
        return process

    def start(self, name: int, *command: str | Path) -> None:
        self.nodes[name] = self.start_unit(name, "longshore.service", *command)

    def start_guard(self, number: int) -> None:
        words = ["guard", "--data-dir", str(self.folder / str(number))]
        self.guards[number] = self.start_unit(number, "longshore-guard.service", self.longshore, *words)

    def spawn(self, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
        """Starts a program that outlives a power cut. Its output goes to NAME.log."""
        with open(self.folder / f"{name}.log", "w") as log:
            self.others.append(subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], stdout=log, stderr=log))
        return self.others[-1]

    def attempt(self, *command: str | Path, cwd: Path | None = None, limit_s: float = COMMAND_LIMIT_S) -> Finished:
        """Runs a program. One that takes too long is killed, and has the exit code 124."""
        try:
            ended = subprocess.run(
                command, cwd=cwd, env=self.variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=limit_s
            )
        except subprocess.TimeoutExpired:
            ended = subprocess.CompletedProcess(command, 124, "", f"it has not ended within {limit_s} s\n")
        with open(self.folder / "commands.log", "a") as log:
            log.write(f"$ {' '.join(map(str, command))}\n{ended.stdout}{ended.stderr}[exit code {ended.returncode}]\n")
        return ended

    def run(self, *command: str | Path, cwd: Path | None = None, code: int = 0) -> Finished:
        """Runs a program, which must exit with `code`."""
        line, ended = " ".join(map(str, command)), self.attempt(*command, cwd=cwd)
        require(ended.returncode == code, f"`{line}` exited with {ended.returncode}, not {code}:\n{ended.stderr}")
        return ended

    def attempt_on(self, number: int, *words: str, cwd: Path | None = None, limit_s: float = COMMAND_LIMIT_S) -> Finished:
        """Runs `longshore` on a host."""
        return self.attempt(self.longshore, "--data-dir", self.folder / str(number), *words, cwd=cwd, limit_s=limit_s)

    def command(self, *words: str, cwd: Path | None = None, code: int = 0) -> Finished:
        """Runs `longshore` on the first host."""
        return self.run(self.longshore, "--data-dir", self.folder / "1", *words, cwd=cwd, code=code)

    def project(self, name: str) -> dict[str, Any]:
        view: dict[str, Any] = json.loads(self.command("deploy", "ls", name, "--format", "json").stdout)
        return view

    def docker(self, number: int, *words: str) -> str:
        return self.run("docker", "--host", self.engines[number - 1], *words).stdout

    def listeners(self, number: int, port: int) -> list[int]:
        """The processes of a host that listen on a TCP port."""
        listed = self.run(*self.within(number), "ss", "-Hltnp", f"sport = {port}").stdout
        return sorted({int(pid) for pid in re.findall(r"pid=(\d+)", listed)})

    def containers(self) -> list[str]:
        """The id and the start of each container."""
        listed = [(number, self.docker(number, "ps", "--all", "--quiet").split()) for number in self.numbers]
        return [self.docker(number, "inspect", "--format", "{{.Id}} {{.State.StartedAt}}", *ids) for number, ids in listed if ids]

    def daemons(self, number: int) -> list[int]:
        """The processes in the network of a host. Containers have networks of their own."""
        return [int(pid) for pid in self.run("ip", "netns", "pids", Path(self.networks[number - 1]).name).stdout.split()]

    def all_processes(self, number: int) -> list[int]:
        """With those of containers. Each comes after its parent, unless both are daemons."""
        found = self.daemons(number)
        for process in found:
            with contextlib.suppress(OSError):
                lists = [file.read_text() for file in Path(f"/proc/{process}/task").glob("*/children")]
                found += [child for child in map(int, " ".join(lists).split()) if child not in found]
        return found

    def proxies(self, number: int) -> list[int]:
        """A proxy that was replaced goes on until its last connection ends."""
        return [process for process in self.daemons(number) if arguments_of(process)[1:2] == ["proxy"]]

    def keepers(self, number: int) -> list[int]:
        """Each copy of a mirrored image has one."""
        return [process for process in self.daemons(number) if arguments_of(process)[1:3] == ["mirror", "run"]]

    def engine_process(self, number: int) -> int:
        return int((self.host_folder(number) / "docker.pid").read_text())

    def stop_engine(self, number: int) -> None:
        """Its containers stop with it."""
        terminate([self.engine_process(number)], f"dockerd of p{number}")
        self.run(SCRIPTS / "docker-hosts", "stop", f"host-{number}", "--dir", self.folder / "h")

    def start_engine(self, number: int) -> None:
        self.run(SCRIPTS / "docker-hosts", "start", f"host-{number}", "--dir", self.folder / "h")

    def stop_node(self, number: int) -> None:
        if self.nodes[number].poll() is None:
            terminate([self.nodes[number].pid], f"the node of p{number}")
        self.nodes[number].wait()

    def shut_down(self, number: int) -> None:
        """In the order of systemd."""
        self.stop_node(number)
        engine = self.engine_process(number)
        if keepers := self.keepers(number):
            terminate([engine], f"dockerd of p{number}")
            terminate(keepers, f"a keeper of p{number}")
        terminate([self.guards[number].pid, *self.proxies(number), engine], f"a daemon of p{number}")
        self.sync_disk(number)
        self.power_off(number)

    def lossy_disk(self, number: int) -> Switch | None:
        folder = self.host_folder(number).with_suffix(".lossy")
        return Switch(folder) if folder.exists() else None

    def sync_disk(self, number: int) -> None:
        """Only a lossy disk needs this."""
        if self.lossy_disk(number):
            self.run("sync", "--file-system", self.host_folder(number))

    def power_off_together(self, numbers: Iterable[int]) -> None:
        """Their lossy disks stop at the same moment, so no host can react to the end of another."""
        victims = list(numbers)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda disk: disk.ask("freeze"), filter(None, map(self.lossy_disk, victims))))
        for number in victims:
            self.power_off(number)

    def power_off(self, number: int) -> None:
        self.run(SCRIPTS / "docker-hosts", "kill", f"host-{number}", "--dir", self.folder / "h")

    def power_on(self, number: int) -> None:
        self.start_engine(number)
        self.start_node(number, "run")
        self.start_guard(number)

    def cut_power(self) -> None:
        self.power_off_together(self.numbers)
        while self.processes:
            self.processes.pop().wait()

    def reboot(self) -> None:
        self.cut_power()
        for number in self.numbers:
            self.power_on(number)
        self.until_all_are_alive()

    def upgrade(self, longshore: str) -> None:
        """Restarts one node after the other with this binary."""
        self.longshore = longshore
        for number in self.numbers:
            self.nodes[number].terminate()
            self.nodes[number].wait()
            self.start_node(number, "run")
            self.until_all_are_alive()

    def until_all_are_alive(self) -> None:
        until("all nodes to return", lambda: (self.show("status") or {}).get("nodes_alive") == len(self.numbers))


@contextlib.contextmanager
def running_hosts(
    longshore: str,
    count: int = len(NUMBERS),
    disk_gib: int = 0,
    kind: type[Hosts] = Hosts,
    engines: Sequence[str] = (),
    lossy: bool = False,
) -> Iterator[Hosts]:
    """The folder with the logs stays if the block fails. `disk_gib`: each host has a disk of this size for all its data.

    `lossy`: a power cut loses what the host has not synced to that disk.
    """
    parent = tempfile.gettempdir()
    folder = Path(tempfile.mkdtemp(prefix="longshore-bench-", dir=parent if len(parent) <= TMPDIR_LENGTH_MAX else "/tmp"))
    script: list[str | Path] = [SCRIPTS / "docker-hosts", "--dir", folder / "h"]
    try:
        options = ["--bridges", "--large-mib", "1", "--format", "json", "--until-exit-of", str(os.getpid())]
        options += ["--disk-gib", str(disk_gib), "--engines", ",".join(engines), *(["--lossy"] if lossy else [])]
        hosts = kind(longshore, folder, json.loads(subprocess.check_output([*script, "up", str(count), *options])))
        for at in (at for at, engine in enumerate(engines) if engine == "none"):
            hosts.engines[at] = "none"
        try:
            for number in hosts.numbers if disk_gib else ():
                (hosts.host_folder(number) / "node").mkdir(0o700)
                hosts.sync_disk(number)
                (folder / str(number)).symlink_to(hosts.host_folder(number) / "node")
            hosts.form()
            for number in hosts.numbers:
                hosts.start_guard(number)
            yield hosts
        finally:
            for process in hosts.others:
                process.kill()
                process.wait()
            hosts.cut_power()
    except BaseException:
        print(f"the logs are kept in {folder}", flush=True)
        raise
    finally:
        subprocess.run([*script, "down"], check=True)
    shutil.rmtree(folder)
