"""Writers in a guest, and what they have acknowledged. That leaves the guest through a virtio port, and so outlives it."""

import json
import time
from dataclasses import asdict, dataclass

from guests import HANG_S, Hang, until

PROGRAM = ["python3", "-IS", "/guest/writer.py"]


@dataclass
class Load:
    # "synced", "buffered", or "direct", which reads each slot back before it overwrites it.
    mode: str
    block_bytes: int
    slots: int
    pause_s: float


class Writer:
    """Two writers that run at once need different ports."""

    def __init__(self, copy, name, port, load, settings=()):
        self.copy = copy
        self.guest = copy.guest
        self.name = name
        self.unit = f"writer-{name}.service"
        self.port = port
        self.load = load
        self.settings = list(settings)
        self.output = self.guest.folder / f"port-{port}"
        self.offset = self.output.stat().st_size
        self.last = 0
        self.checks = 0
        self.faults = []
        self.progressed_at = time.monotonic()
        self.longest_stall_s = 0

    def launch(self, settings, only_check):
        options = {"path": f"{self.copy.files}/{self.name}", "after": self.last, "only_check": only_check}
        # As in a container, a private mount namespace holds the file system.
        settings = ["PrivateMounts=yes", "MountFlags=private", f"StandardOutput=file:/dev/vport0p{self.port}", *settings]
        checks = self.checks
        # Another writer may have used the port meanwhile.
        self.offset = self.output.stat().st_size
        self.guest.start_unit(self.unit, settings + self.settings, *PROGRAM, json.dumps(asdict(self.load) | options))
        until(f"{self.name} to check its file", lambda: self.read().checks > checks)
        self.progressed_at = time.monotonic()

    def start(self, is_ordered=True):
        """Checks the earlier writes first."""
        self.launch([f"After={self.copy.unit}"] if is_ordered else [], only_check=False)

    def stop(self):
        self.guest.run("systemctl", "stop", self.unit)
        self.read()

    def verify(self):
        """The writer must be stopped."""
        self.launch(["Type=oneshot"], only_check=True)
        self.require_no_fault()

    def read(self):
        with open(self.output, "rb") as output:
            output.seek(self.offset)
            *lines, _ = output.read().split(b"\n")
        for line in lines:
            self.offset += len(line) + 1
            if line.isdigit():
                self.last = int(line)
                self.longest_stall_s = max(self.longest_stall_s, time.monotonic() - self.progressed_at)
                self.progressed_at = time.monotonic()
            elif line == b"checked":
                self.checks += 1
            else:
                self.faults.append(line.decode())
        return self

    def count(self, kind):
        """`kind` is "error", "wrong" or "lost"."""
        return sum(fault.startswith(kind) for fault in self.faults)

    def require_no_fault(self):
        assert not self.read().faults, f"{self.name} has {len(self.faults)} faults, such as {self.faults[:5]}"

    def require_progress(self):
        if time.monotonic() - self.read().progressed_at > HANG_S:
            raise Hang(f"{self.name} in {self.guest} has written nothing for {HANG_S} s:\n{self.guest.blocked_tasks()}")

    def write_more(self, count):
        """Waits for that many writes."""
        target = self.read().last + count
        while self.last < target:
            time.sleep(0.2)
            self.require_no_fault()
            self.require_progress()
