"""Starts runs of longshore-sim, and keeps their results so that no run is paid for twice."""

import json
import subprocess
import threading
from dataclasses import dataclass
from typing import Any

# The tests beside a run may leave it little processor time.
TIMEOUT_S = 3600


class Failure(Exception):
    """A check has failed. The message says what to do."""


@dataclass(frozen=True)
class Run:
    """The arguments of `longshore-sim run`."""

    options: str
    seed: int
    bug: str | None = None

    @staticmethod
    def parse(arguments: str, bug: str | None = None) -> "Run":
        """The arguments must end with `--seed N`."""
        options, seed = arguments.split(" --seed ")
        return Run(options, int(seed), bug)

    def __str__(self) -> str:
        planted = f" --mutant {self.bug}" if self.bug else ""
        return f"{self.options} --seed {self.seed}{planted}"


@dataclass(frozen=True)
class Outcome:
    """The output of `longshore-sim run --format json`."""

    verdict: str
    result: dict[str, Any]

    @property
    def objector(self) -> str | None:
        """The checker that has found a violation. A plan's `hold` is no checker."""
        violation = self.result["violation"]
        return violation["checker"] if violation and violation["checker"] != "hold" else None

    @property
    def shows_too_little(self) -> bool:
        """Whether nothing went wrong, but the run is undecided or has missed a minimum of its `hold`."""
        violation = self.result["violation"]
        if violation and not self.objector:
            return not violation["what"].startswith(("max_elections", "no_unavailability_over_ms"))
        return self.verdict == "undecided"

    def __str__(self) -> str:
        if violation := self.result["violation"]:
            return f"{violation['checker']}: {violation['what']}"
        if undecided := [it["checker"] for it in self.result["verified"] if it["undecided"]]:
            return f"undecided: {', '.join(undecided)}"
        return str(self.result["harness_error"] or self.verdict)


class Simulator:
    """The program, and the outcomes of its runs. Threads may share it."""

    def __init__(self, program: str) -> None:
        self.program = program
        self.outcomes: dict[Run, Outcome] = {}
        self._locks: dict[Run, threading.Lock] = {}

    def ask(self, arguments: str) -> Any:
        """Returns the JSON that a command prints, whatever its exit code."""
        command = [self.program, *arguments.split(), "--format", "json"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        if not done.stdout:
            raise Failure(f"`{self.program} {arguments}` has ended with {done.returncode}: {done.stderr.strip()}")
        return json.loads(done.stdout)

    def run_again(self, run: Run) -> Outcome:
        report = self.ask(f"run {run} --capsule none")
        return Outcome(report["verdict"], report["result"])

    def run(self, run: Run) -> Outcome:
        with self._locks.setdefault(run, threading.Lock()):
            if run not in self.outcomes:
                self.outcomes[run] = self.run_again(run)
            return self.outcomes[run]
