"""Types the commands of pages on the manual's hosts, and compares what they print with what the pages show."""

import contextlib
import difflib
import json
import os
import pty
import re
import select
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pages
from machines import ADDRESSES, Machines
from pages import Command

from checks import eventually

COMMAND_LIMIT_S = 300
INTERRUPTED = 130

Hooks = Mapping[str, Callable[[], object]]


def read_until(descriptor: int, text: str | None) -> str:
    """Reads until the text has come, or with None until the end."""
    deadline = time.monotonic() + COMMAND_LIMIT_S
    read = b""
    while text is None or text.encode() not in read:
        is_ready = select.select([descriptor], [], [], max(deadline - time.monotonic(), 0))[0]
        assert is_ready, f"waited {COMMAND_LIMIT_S} s for {text or 'the end'}, after:\n{read.decode()}"
        piece = os.read(descriptor, 1 << 16)
        if not piece:
            assert text is None, f"the command has ended without {text!r}:\n{read.decode()}"
            break
        read += piece
    return read.decode(errors="replace")


class Reader:
    def __init__(self, machines: Machines, is_recording: bool) -> None:
        self.machines = machines
        self.is_recording = is_recording
        # Where a command is typed, unless its comment begins with `on HOST`.
        self.host = "ash"
        # Texts of the pages, and what the test has in their place. Outputs are translated back.
        self.stand_ins: dict[str, str] = {}
        # The last printed token or key of each kind, by the form that pages show, such as `LSJ1-...`.
        self.secrets: dict[str, str] = {}
        # Hosts among which the fleet chooses freely, so that an output may name any of them.
        self.alike: Sequence[str] = ()
        # The `export` lines so far.
        self.exports: list[str] = []
        # A command with `logs -f` is interrupted once it has printed this.
        self.awaited_log = "\n"
        # The commands whose outputs were compared, and how the outputs differ.
        self.compared: list[Command] = []
        self.differences: list[str] = []

    # What a journey does between the commands of a page.

    def write(self, path: str, text: str, host: str | None = None) -> None:
        file = self.machines.file(host or self.host, path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def view(self, line: str) -> Any:
        """The JSON of `longshore LINE`, or None if it prints nothing."""
        ended = self.machines.engines.attempt(*self.machines.shell(self.host, f"longshore {line} --format json"))
        return json.loads(ended.stdout or "null")

    def printed_by(self, line: str) -> str:
        """For polling: it accepts any exit code, and adds nothing to the journey's own output."""
        return self.machines.engines.attempt(*self.machines.shell(self.host, f"exec 2>&1; {line}")).stdout

    def until(self, line: str, text: str, limit_s: float = 90) -> None:
        """Waits until a line that changes nothing prints the text, with any exit code."""
        eventually(lambda: text in self.printed_by(line), limit_s)

    def form_fleet(self) -> None:
        """Of all hosts, with the default settings."""
        first, *others = self.machines.running()
        self.enter("longshore init --service", first)
        for host in others:
            self.enter(f"longshore join --service --token LSJ1-... {ADDRESSES[first]}:7400", host)
        self.until_settled()

    def until_settled(self) -> None:
        """A test types faster than a person. This waits until the fleet has taken in all its hosts and their engines."""
        eventually(lambda: (self.view("ring show") or {}).get("settled"))
        eventually(lambda: all(node["engine"]["state"] == "ready" for node in self.view("node ls")["nodes"]))

    # Typing.

    def start(self, line: str, host: str | None = None, terminal: int | None = None) -> subprocess.Popen[bytes]:
        """Starts a line. `finish` waits for it."""
        for shown, real in (self.stand_ins | self.secrets).items():
            line = line.replace(shown, real)
        command = self.machines.shell(host or self.host, "\n".join([*self.exports, line]))
        if terminal is not None:
            return subprocess.Popen(["setsid", "--ctty", *command], stdin=terminal, stdout=terminal, stderr=terminal)
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True
        )

    def read(self, process: subprocess.Popen[bytes], until: str | None) -> str:
        """What a started line prints next, on both streams."""
        assert process.stdout
        printed = read_until(process.stdout.fileno(), until)
        self.secrets |= {f"{found[1]}...": found[0] for found in pages.SECRET.finditer(printed)}
        for shown, real in self.stand_ins.items():
            printed = printed.replace(real, shown)
        print(printed, end="", flush=True)
        return printed

    def finish(self, process: subprocess.Popen[bytes], code: int = 0) -> str:
        printed = self.read(process, None)
        assert process.wait() == code, f"the exit code is {process.returncode}, not {code}:\n{printed}"
        return printed

    def enter(self, line: str, host: str | None = None, code: int = 0) -> str:
        """Runs a line, which must exit with `code`, and returns all that it has printed."""
        print(f"{host or self.host}# {line}", flush=True)
        if line.startswith("export "):
            self.exports.append(line)
        if " -it " in line:
            return self._use_shell_in_container(line, host)
        process = self.start(line, host)
        if "logs -f" not in line:
            return self.finish(process, code)
        printed = self.read(process, self.awaited_log)
        os.killpg(process.pid, signal.SIGINT)
        return printed + self.finish(process, INTERRUPTED)

    def _use_shell_in_container(self, line: str, host: str | None) -> str:
        keyboard, terminal = pty.openpty()
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, keyboard)
            stack.callback(os.close, terminal)
            process = self.start(line, host, terminal)
            os.write(keyboard, b"echo in-$((40+2))\r")
            read_until(keyboard, "in-42")
            os.write(keyboard, b"exit\r")
            assert process.wait(COMMAND_LIMIT_S) == 0
        return ""

    def follow(
        self,
        part: str,
        *,
        before: Hooks | None = None,
        instead: Hooks | None = None,
        codes: Mapping[str, int] | None = None,
        left_out: Sequence[str] = (),
    ) -> list[str]:
        """Types the commands of a page or a section, and returns their outputs. README.md describes the arguments."""
        before, instead, codes = before or {}, instead or {}, codes or {}
        commands = pages.commands_of(part)
        assert commands, f"{part} shows no command"
        for text in [*before, *instead, *codes, *left_out]:
            assert any(text in command.line for command in commands), f"{part} shows no command with {text!r}"

        outputs = []
        for command in commands:
            if any(text in command.line for text in left_out):
                continue
            for text, hook in before.items():
                if text in command.line:
                    hook()
            if action := next((action for text, action in instead.items() if text in command.line), None):
                printed = str(action() or "")
            else:
                code = next((code for text, code in codes.items() if text in command.line), 0)
                printed = self._enter_on_its_hosts(command.line, code)
            self._compare(command, pages.as_shown(printed))
            outputs.append(printed)
        return outputs

    def _enter_on_its_hosts(self, line: str, code: int) -> str:
        """Returns the output of the first host."""
        comment = line.partition(" # on ")[2]
        hosts = [word for word in re.findall(r"\w+", re.split("[;:]", comment)[0]) if word in ADDRESSES]
        return [self.enter(line, host, code) for host in hosts or [self.host]][0]

    def _compare(self, command: Command, printed: list[str]) -> None:
        self.compared.append(command)
        if not command.output or pages.matches(command.output, printed, self.alike):
            return
        if self.is_recording:
            pages.record(command, printed)
            print(f"[recorded in {command.page}]")
            return
        difference = difflib.unified_diff(command.output, printed, command.place, "printed", lineterm="")
        self.differences.append("\n".join([f"# {command.line}", *difference]))
