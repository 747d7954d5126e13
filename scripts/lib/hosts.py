"""Three hosts of `scripts/docker-hosts --bridges`, each with an engine, a node and a guard."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from fleet import Fleet, until

SCRIPTS = Path(__file__).resolve().parent.parent
NUMBERS = (1, 2, 3)
COMMAND_LIMIT_S = 600

Finished = subprocess.CompletedProcess[str]


class CheckError(Exception):
    """The product has not done what the benchmark expects."""


def require(condition: object, complaint: str) -> None:
    if not condition:
        raise CheckError(complaint)


class Hosts(Fleet):
    """Host N has the node pN. All commands and their output go to `commands.log` in the folder."""

    def __init__(self, longshore: str, folder: Path, state: dict[str, Any]) -> None:
        self.registry: str = state["registry"]["address"]
        self.networks: list[str] = [host["network"] for host in state["hosts"]]
        variables = {"REGISTRY": f"{self.registry}/library", "DOCKER_CONFIG": f"{state['dir']}/client"}
        super().__init__(longshore, folder, [host["socket"] for host in state["hosts"]], 0, variables)  # type: ignore[no-untyped-call]
        self.addresses = [host["address"] for host in state["hosts"]]

    def start(self, name: int, *command: str | Path) -> None:
        with open(self.folder / f"{name}.log", "a") as log:
            entered = ["nsenter", f"--net={self.networks[name - 1]}", *command]
            # A session of its own, as a service has: Linux shares the processors between sessions first.
            process = subprocess.Popen(entered, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        self.processes.append(process)

    def start_guards(self) -> None:
        for number in NUMBERS:
            self.start(number, self.longshore, "guard", "--data-dir", self.folder / str(number))

    def run(self, *command: str | Path, cwd: Path | None = None, code: int = 0) -> Finished:
        """Runs a program, which must exit with `code`."""
        line = " ".join(map(str, command))
        try:
            ended = subprocess.run(
                command,
                cwd=cwd,
                env=self.variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=COMMAND_LIMIT_S,
            )
        except subprocess.TimeoutExpired as error:
            raise CheckError(f"`{line}` has not ended within {COMMAND_LIMIT_S} s") from error
        with open(self.folder / "commands.log", "a") as log:
            log.write(f"$ {line}\n{ended.stdout}{ended.stderr}[exit code {ended.returncode}]\n")
        require(ended.returncode == code, f"`{line}` exited with {ended.returncode}, not {code}:\n{ended.stderr}")
        return ended

    def command(self, *words: str, cwd: Path | None = None, code: int = 0) -> Finished:
        """Runs `longshore` on the first host."""
        return self.run(self.longshore, "--data-dir", self.folder / "1", *words, cwd=cwd, code=code)

    def project(self, name: str) -> dict[str, Any]:
        view: dict[str, Any] = json.loads(self.command("deploy", "ls", name, "--format", "json").stdout)
        return view

    def docker(self, number: int, *words: str) -> str:
        return self.run("docker", "--host", self.engines[number - 1], *words).stdout

    def cut_power(self) -> None:
        for number in NUMBERS:
            self.run(SCRIPTS / "docker-hosts", "kill", f"host-{number}", "--dir", self.folder / "h")
        while self.processes:
            self.processes.pop().wait()

    def reboot(self) -> None:
        self.cut_power()
        for number in NUMBERS:
            self.run(SCRIPTS / "docker-hosts", "start", f"host-{number}", "--dir", self.folder / "h")
        for number in NUMBERS:
            self.start_node(number, "run")  # type: ignore[no-untyped-call]
        self.start_guards()
        self.until_all_are_alive()

    def upgrade(self, longshore: str) -> None:
        """Restarts one node after the other with this binary."""
        self.longshore = longshore
        for number, node in zip(NUMBERS, self.processes[: len(NUMBERS)], strict=True):
            node.terminate()
            node.wait()
            self.start_node(number, "run")  # type: ignore[no-untyped-call]
            self.until_all_are_alive()

    def until_all_are_alive(self) -> None:
        until("all nodes to return", lambda: (self.show("status") or {}).get("nodes_alive") == len(NUMBERS))  # type: ignore[no-untyped-call]


@contextlib.contextmanager
def running_hosts(longshore: str) -> Iterator[Hosts]:
    """The folder with the logs stays if the block fails."""
    # A short name: the path of a unix socket has at most 107 bytes.
    folder = Path(tempfile.mkdtemp(prefix="longshore-bench-", dir="/tmp"))
    script: list[str | Path] = [SCRIPTS / "docker-hosts", "--dir", folder / "h"]
    try:
        options = ["--bridges", "--large-mib", "1", "--format", "json", "--until-exit-of", str(os.getpid())]
        hosts = Hosts(longshore, folder, json.loads(subprocess.check_output([*script, "up", "3", *options])))
        try:
            hosts.form()  # type: ignore[no-untyped-call]
            hosts.start_guards()
            yield hosts
        finally:
            hosts.cut_power()
    except BaseException:
        print(f"the logs are kept in {folder}", flush=True)
        raise
    finally:
        subprocess.run([*script, "down"], check=True)
    shutil.rmtree(folder)
