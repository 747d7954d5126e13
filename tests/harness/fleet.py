"""A fleet of three nodes on loopback addresses, for benchmarks."""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, ClassVar

SUBNET = 71


def addresses(subnet):
    return [f"127.0.{subnet}.{number}" for number in (1, 2, 3)]


ADDRESSES = addresses(SUBNET)


def until(what, condition):
    end = time.monotonic() + 60
    while time.monotonic() < end:
        found = condition()
        if found:
            return found
        time.sleep(0.2)
    sys.exit(f"waited too long for {what}")


class Fleet:
    closed: tuple[str, ...] = ("--api", "none", "--api-tls", "none")
    # Most checks take their own backups, and count them. A variable, since older releases lack the flag.
    founding: ClassVar[dict[str, str]] = {"LONGSHORE_DEFAULT_BACKUPS": "off"}

    def __init__(self, longshore, folder, engines, subnet, variables):
        self.addresses, self.variables = addresses(subnet), {**os.environ, **self.founding, **(variables or {})}
        self.engines = [f"unix://{socket}" for socket in engines] or ["none"] * 3
        self.longshore, self.folder, self.processes = longshore, folder, []

    def start(self, name, *command):
        """Starts a process that ends with the fleet."""
        log = open(self.folder / f"{name}.log", "w")
        self.processes.append(subprocess.Popen(command, stdout=log, stderr=log, env=self.variables))

    def ask(self, *words):
        """What a command prints on the first node."""
        return subprocess.run([self.longshore, "--data-dir", self.folder / "1", *words], capture_output=True, text=True).stdout

    def show(self, *words: str) -> Any:
        """The same as JSON, or None if the command fails."""
        return json.loads(self.ask(*words, "--format", "json") or "null")

    def start_node(self, number: int, *words: str) -> None:
        options = ["--data-dir", self.folder / str(number), "--name", f"p{number}", "--listen", f"{self.addresses[number - 1]}:7400"]
        self.start(number, self.longshore, *words, *options, *self.closed, "--docker", self.engines[number - 1])

    def form(self) -> None:
        self.start_node(1, "init")
        token = until("the first node", lambda: re.search(r"LSJ1\S*", self.ask("token", "create", "--uses", "0")))
        for number in range(2, len(self.engines) + 1):
            self.start_node(number, "join", "--token", token.group(), f"{self.addresses[0]}:7400")
        until("all nodes", lambda: len(self.show("node", "ls")["nodes"]) == len(self.engines))
        until("the ring to settle", lambda: self.show("ring", "show")["settled"])
        # Leaders are spread some seconds later. Of two nodes, one has all groups.
        leading = 3 if len(self.engines) >= 3 else 1
        until("the leaders to be spread", lambda: len({line.split()[2] for line in self.ask("group", "ls").splitlines()[1:]}) >= leading)


@contextlib.contextmanager
def running_fleet(longshore, engines=(), subnet=SUBNET, variables=None):
    """`engines`: the socket of a Docker Engine for each node. `variables`: for the processes that it starts."""
    with tempfile.TemporaryDirectory(prefix="longshore-bench-") as folder:
        fleet = Fleet(longshore, Path(folder), engines, subnet, variables)
        try:
            fleet.form()
            yield fleet
        finally:
            for process in fleet.processes:
                process.terminate()
            for process in fleet.processes:
                process.wait()
