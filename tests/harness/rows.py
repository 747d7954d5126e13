"""Reads and runs the tables of `scripts/soak` and `scripts/bench`. rows.sh has the tools and the functions that rows use."""

import contextlib
import enum
import os
import signal
import subprocess
import tempfile
import time
import tomllib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOAK_TABLE = ROOT / "tests/soak/table.toml"
BENCH_TABLE = ROOT / "tests/bench/table.toml"
FUNCTIONS = ROOT / "tests/harness/rows.sh"
PROGRESS_EVERY_S = 60
# An interrupted command has this long to stop its nodes and engines.
STOP_LIMIT_S = 60
# These take a long build, so they are prepared once all other tools are there.
BUILT_TOOLS = {"node", "quick_node", "simulator", "mutants", "end_to_end", "unit_tests"}


@dataclass(frozen=True)
class Row:
    name: str
    shows: str
    # An estimate for `command` on two cores, without builds and installations.
    minutes: int
    # Each has a function `tool_NAME` in rows.sh.
    tools: Sequence[str]
    # Lines of bash, each in its own shell. All of them run, also after one has failed.
    command: str
    # Replaces a `command` of more than five minutes in a short run.
    short: str = ""


@dataclass(frozen=True)
class Turn:
    """One run of a row."""

    row: Row
    command: str
    # What a user types to repeat it.
    repeat: str
    seed: int = 0
    arguments: Sequence[str] = ()


class Outcome(enum.Enum):
    PASSED = "passed"
    FAILED = "failed"
    LACKS_TOOL = "lacked a tool"
    INTERRUPTED = "interrupted"


@dataclass(frozen=True)
class Result:
    turn: Turn
    outcome: Outcome
    seconds: float = 0


def read_table(path: Path) -> list[Row]:
    return [Row(name, **fields) for name, fields in tomllib.loads(path.read_text()).items()]


def named(table: Sequence[Row], name: str) -> list[Row]:
    """The row of that name, or else all rows `NAME-*`."""
    return [row for row in table if row.name == name] or [row for row in table if row.name.startswith(f"{name}-")]


def listing(rows: Sequence[Row]) -> str:
    return "\n".join(f"{row.name:<21}{row.minutes:>4} min  {row.shows}" for row in rows)


def duration(seconds: float) -> str:
    minutes, seconds = divmod(round(seconds), 60)
    return f"{minutes // 60} h {minutes % 60} min" if minutes >= 60 else f"{minutes} min {seconds} s"


def say(text: str) -> None:
    print(text, flush=True)


def wait_with_progress(process: subprocess.Popen[bytes], name: str) -> int:
    began = time.monotonic()
    while True:
        try:
            return process.wait(PROGRESS_EVERY_S)
        except subprocess.TimeoutExpired:
            say(f"    ({name} is still running, after {duration(time.monotonic() - began)})")


def stop_group(leader: subprocess.Popen[bytes]) -> None:
    # SIGINT, since Python runs its `finally` blocks for that signal and not for SIGTERM.
    try:
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(leader.pid, signal.SIGINT)
            leader.wait(STOP_LIMIT_S)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(leader.pid, signal.SIGKILL)
        leader.wait()


class Runner:
    def __init__(self, build: str, functions: Path = FUNCTIONS) -> None:
        """`build` is the profile of the programs: `testing` or `dist`."""
        self.functions = functions
        self.variables = {**os.environ, "ROWS_BUILD": build}
        for name in ("LONGSHORE_BIN", "LONGSHORE_SIM"):
            if self.variables.get(name):
                self.variables[name] = os.path.abspath(self.variables[name])
        self.tools: dict[str, bool] = {}
        self.results: list[Result] = []

    def succeeds(self, name: str, line: str, variables: Mapping[str, str], arguments: Sequence[str]) -> bool:
        """Runs a line of bash in a process group, of which nothing outlives the call."""
        command = ["bash", "-euo", "pipefail", "-c", f'source "$0"; {line}', str(self.functions), *arguments]
        process = subprocess.Popen(command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            return wait_with_progress(process, name) == 0
        finally:
            stop_group(process)

    def has_tool(self, tool: str) -> bool:
        """Installs or builds a tool once, and keeps the variables that it exports."""
        if tool not in self.tools:
            with tempfile.NamedTemporaryFile() as exported:
                line = f'prepare {tool}; env -0 >"$1"'
                self.tools[tool] = self.succeeds(f"the set-up of {tool}", line, self.variables, [exported.name])
                self.variables |= dict(pair.split("=", 1) for pair in os.fsdecode(exported.read()).split("\0") if pair)
        return self.tools[tool]

    def take(self, turn: Turn) -> Result:
        for tool in sorted(turn.row.tools, key=lambda tool: tool in BUILT_TOOLS):
            if not self.has_tool(tool):
                say(f"    it cannot run without: {tool}")
                return Result(turn, Outcome.FAILED if tool in BUILT_TOOLS else Outcome.LACKS_TOOL)

        began = time.monotonic()
        outcome = Outcome.PASSED
        with tempfile.TemporaryDirectory(prefix="longshore-row-") as scratch:
            variables = {**self.variables, "SEED": str(turn.seed), "SCRATCH": scratch}
            for line in turn.command.splitlines():
                say(f"$ {line}")
                if not self.succeeds(turn.row.name, line, variables, turn.arguments):
                    say(f"    this has failed: {line}")
                    outcome = Outcome.FAILED
        return Result(turn, outcome, time.monotonic() - began)

    def run(self, turns: Iterable[Turn]) -> int:
        """Returns the exit code: 0 only if every turn has passed."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.default_int_handler)
        total = f" of {len(turns)}" if isinstance(turns, Sequence) else ""
        for count, turn in enumerate(turns, 1):
            say(f"\n==> {count}{total}, {turn.row.name}: {turn.row.shows}")
            try:
                result = self.take(turn)
            except KeyboardInterrupt:
                self.results.append(Result(turn, Outcome.INTERRUPTED))
                break
            self.results.append(result)
            say(f"    {turn.row.name} {result.outcome.value}, after {duration(result.seconds)}")
        return self.conclude()

    def seconds(self) -> float:
        """The time of all turns so far, without builds and installations."""
        return sum(result.seconds for result in self.results)

    def conclude(self) -> int:
        say("")
        for result in self.results:
            if result.outcome != Outcome.PASSED:
                say(f"{result.turn.row.name} {result.outcome.value}; repeat it with: {result.turn.repeat}")
        counts = Counter(result.outcome for result in self.results)
        say(", ".join(f"{counts[outcome]} {outcome.value}" for outcome in Outcome) + f", in {duration(self.seconds())}")
        return 0 if set(counts) == {Outcome.PASSED} else 1
