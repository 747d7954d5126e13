"""Applications that write all the time, and the check that a power cut has lost nothing that they had synced. Needs root.

with LossyDisk(folder, size, seed) as disk, Writers(work, KINDS) as writers:
    writers.set_up(disk.path)
    writers.start(disk.path)
    cut_time = disk.freeze()
    writers.kill()
    disk.cut()
    writers.reap()
    disk.power_on()
    print(writers.verify(disk.path, cut_time))
"""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from writer_process import APPLICATIONS, DAMAGED

KINDS = tuple(APPLICATIONS)
# These kinds have a second writer, which never promises that a write is durable.
UNSYNCED_KINDS = ("sqlite", "uploads")
LIMIT_S = 120


class WriterError(AssertionError):
    """`failures` has a complaint for each writer that has failed."""

    def __init__(self, failures: dict[str, str]) -> None:
        super().__init__("\n".join(f"{name}: {complaint}" for name, complaint in failures.items()))
        self.failures = failures


@dataclass(frozen=True)
class Acknowledgement:
    number: int
    time: float


@dataclass
class Verdict:
    """The counts cover the writes since the previous verdict."""

    acknowledged: dict[str, int] = field(default_factory=dict)
    synced: int = 0
    unsynced: int = 0
    lost_unsynced: int = 0
    # The time from the oldest lost write to the cut; 0 if none was lost.
    oldest_lost_s: float = 0


class Writer:
    """A process of `writer_process.py`, and what it has acknowledged."""

    def __init__(self, name: str, kind: str, work: Path, promises: bool, syncs: bool) -> None:
        self.name = name
        self.kind = kind
        self.work = work / name
        self.promises = promises
        self.syncs = syncs
        self.slots = APPLICATIONS[kind].slots
        self.process: subprocess.Popen[bytes] | None = None
        self.next_number = 1
        self.unverified: list[Acknowledgement] = []
        # The newest promised write of each slot. It must survive all later cuts too.
        self.promised: dict[int, Acknowledgement] = {}
        self.failed_at: float | None = None
        self.work.mkdir(parents=True)

    def launch(self, data: Path, action: str) -> None:
        # PostgreSQL's processes leave their process group, but not a PID namespace.
        # A mount namespace would keep the disks mounted.
        namespaces = ["unshare", "--pid", "--ipc", "--fork", "--kill-child"]
        program = [sys.executable, "-IS", str(Path(__file__).resolve().with_name("writer_process.py"))]
        arguments = [self.kind, str(data / self.name), str(self.work), "sync" if self.syncs else "no-sync", action]
        with open(self.work / "log", "a") as log:
            self.process = subprocess.Popen(
                [*namespaces, *program, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, cwd="/"
            )

    def send(self, command: str) -> None:
        assert self.process and self.process.stdin
        # `receive` reports a process that has ended.
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), f"{command}\n".encode())

    def receive(self) -> Any:
        assert self.process and self.process.stdout
        waiting = select.poll()
        waiting.register(self.process.stdout, select.POLLIN)
        assert waiting.poll(LIMIT_S * 1000), f"no answer within {LIMIT_S} s; {self.log_tail()}"
        line = self.process.stdout.readline()
        assert line, f"the application has failed; {self.log_tail()}"
        return json.loads(line)

    def log_tail(self) -> str:
        lines = (self.work / "log").read_text(errors="replace").splitlines()
        return "\n    ".join([f"{self.work / 'log'} ends with:", *lines[-25:]])

    def kill(self) -> None:
        if not self.process or self.process.poll() is not None:
            return
        # `unshare` stays, and exits only when its whole namespace has ended.
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        for process in [int(child) for child in children] or [self.process.pid]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)

    def reap(self) -> None:
        if not self.process:
            return
        self.process.communicate(timeout=LIMIT_S)
        self.process = None
        log = self.work / "acknowledged"
        if not log.exists():
            return
        # A kill can cut the last line short.
        for line in log.read_text().split("\n")[:-1]:
            number, moment = line.split()
            if number == "failed":
                self.failed_at = self.failed_at or float(moment)
            else:
                self.unverified.append(Acknowledgement(int(number), float(moment)))
                self.next_number = int(number) + 1
        # The write after the last acknowledged one may have begun.
        self.next_number += 1
        log.unlink()

    def judge(self, cut_time: float, verdict: Verdict) -> None:
        writes = self.unverified
        failed_at = self.failed_at
        self.unverified = []
        self.failed_at = None
        if self.promises:
            self.promised |= {write.number % self.slots: write for write in writes}
        verdict.acknowledged[self.name] = len(writes)

        found: dict[int, int] = dict(self.receive())
        assert failed_at is None or failed_at >= cut_time, f"a write failed before the cut; see {self.work / 'log'}"
        assert max(found.values(), default=0) < self.next_number, f"write {max(found.values())} was never made"
        may_be_torn = self.kind == "uploads" and not self.promises
        damaged = sorted(slot for slot, number in found.items() if number == DAMAGED)
        assert may_be_torn or not damaged, f"{len(damaged)} slots have damaged content, such as {damaged[:5]}"

        if self.promises:
            self.require_promised(found, cut_time)
            verdict.synced += len(writes)
        else:
            lost = [write for write in writes if write.time <= cut_time and self.is_lost(write, found, writes[-1])]
            verdict.unsynced += len(writes)
            verdict.lost_unsynced += len(lost)
            verdict.oldest_lost_s = max([verdict.oldest_lost_s, *(cut_time - write.time for write in lost)])

    def require_promised(self, found: dict[int, int], cut_time: float) -> None:
        lost = [write for slot, write in self.promised.items() if found.get(slot, 0) < write.number]
        if lost:
            oldest = min(lost, key=lambda write: write.number)
            age = f"{cut_time - oldest.time:.3f} s before the cut"
            raise AssertionError(f"{len(lost)} synced writes are lost; the oldest is number {oldest.number}, acknowledged {age}")

    def is_lost(self, write: Acknowledgement, found: dict[int, int], last: Acknowledgement) -> bool:
        number = found.get(write.number % self.slots, 0)
        # A torn file says nothing about the writes that it has replaced.
        is_replaced = write.number + self.slots <= last.number + 1
        return number < write.number and not (number == DAMAGED and is_replaced)


class Writers:
    """`work_folder` gets the sockets and logs. It must have a short path, outside the disk.

    `syncs=False` plants a bug: the applications do not sync, and their writes still count as synced.
    """

    def __init__(self, work_folder: Path, kinds: Sequence[str] = KINDS, syncs: bool = True) -> None:
        work = work_folder.resolve()
        self.writers = [Writer(kind, kind, work, promises=True, syncs=syncs) for kind in kinds]
        unsynced = [kind for kind in kinds if kind in UNSYNCED_KINDS]
        self.writers += [Writer(f"{kind}-unsynced", kind, work, promises=False, syncs=False) for kind in unsynced]
        # The folder on which `verify` has left the applications running.
        self.idle_on: Path | None = None
        self.created_at = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.kill()
        # After a failure the disk may be frozen, and the processes end only when it is cut.
        if kind is None:
            self.reap()

    def for_each(self, step: Callable[[Writer], object]) -> None:
        failures = {}
        for writer in self.writers:
            try:
                step(writer)
            except AssertionError as error:
                failures[writer.name] = str(error)
        if failures:
            raise WriterError(failures)

    def set_up(self, data: Path) -> None:
        """Creates a subfolder for each writer, and syncs the file system."""
        for writer in self.writers:
            (data / writer.name).mkdir(0o700, parents=True)
            writer.launch(data.resolve(), "set-up")
        self.for_each(Writer.receive)
        self.reap()
        subprocess.run(["sync", "--file-system", data], check=True)

    def launch(self, data: Path) -> None:
        if self.idle_on == data.resolve():
            return
        self.kill()
        self.reap()
        for writer in self.writers:
            writer.launch(data.resolve(), "run")
        self.idle_on = data.resolve()

    def start(self, data: Path) -> None:
        """Recovers the applications, unless `verify` has. Returns when each has acknowledged a write."""
        self.launch(data)
        self.idle_on = None
        for writer in self.writers:
            writer.send(f"write {writer.next_number}")
        self.for_each(Writer.receive)

    def kill(self) -> None:
        """Does not wait: a process that waits for a frozen disk ends only after the cut."""
        self.idle_on = None
        for writer in self.writers:
            writer.kill()

    def reap(self) -> None:
        """Waits until the killed processes have closed their files."""
        for writer in self.writers:
            writer.reap()

    def verify(self, data: Path, cut_time: float) -> Verdict:
        """Raises WriterError if a synced write is lost, data is damaged, or a write failed before the cut.

        `cut_time` is from `time.monotonic`. The applications stay running and idle: `kill` and `reap` them to unmount `data`.
        """
        if not self.created_at <= cut_time <= time.monotonic():
            raise ValueError(f"cut_time {cut_time} is not a recent value of time.monotonic()")
        self.launch(data)
        for writer in self.writers:
            writer.send("check")
        verdict = Verdict()
        self.for_each(lambda writer: writer.judge(cut_time, verdict))
        return verdict
