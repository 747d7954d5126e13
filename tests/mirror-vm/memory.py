"""Two guests that mirror each other do not hang while they run out of memory."""

import re
import time

from guests import MIB, report, two_guests
from images import Image, stop_and_compare

from writers import Load, Writer

MEMORY_MIB = 320
IMAGE_BYTES = 768 * MIB
# Writers that outrun the disk would keep the mirror behind for good, and the guests would no longer wait for each other.
DISK_LIMIT = "throttling.bps-write=16000000"
SYNCED = Load("synced", block_bytes=8 << 10, slots=1024, pause_s=0.2)
BUFFERED = Load("buffered", block_bytes=256 << 10, slots=800, pause_s=0.25)
# The kernel must kill the hogs, and not the writers.
SPARED = "OOMScoreAdjust=-900"
HOGS = {
    "hog-in-cgroup": ["MemoryMax=48M", "MemorySwapMax=16M", "RestartSec=20"],
    "hog": ["RestartSec=5"],
}
REPORT_EVERY_S = 300
IN_SYNC_MIN = 0.25


class Host:
    """The load on the guest that is an image's home."""

    def __init__(self, image):
        self.image = image
        self.guest = image.home.guest
        self.synced = Writer(image.home, "synced", 2, SYNCED, [SPARED])
        self.buffered = [
            Writer(image.home, "buffered", 3, BUFFERED, [SPARED]),
            Writer(image.home, "buffered-in-cgroup", 4, BUFFERED, [SPARED, "MemoryMax=48M"]),
        ]
        self.writers = [self.synced, *self.buffered]
        self.looks = 0
        self.looks_in_sync = 0

    def start(self):
        # The list of all tasks at each OOM kill would keep the serial console busy.
        self.guest.call("write", "/proc/sys/vm/oom_dump_tasks", "0")
        for writer in self.writers:
            writer.start()
        for name, settings in HOGS.items():
            common = ["Restart=always", "OOMScoreAdjust=1000", "StartLimitIntervalSec=0"]
            self.guest.start_unit(name, common + settings, "python3", "-IS", "/guest/hog.py")

    def watch(self):
        self.looks += 1
        self.looks_in_sync += self.image.record["in_sync"]
        self.synced.require_progress()
        for writer in self.writers:
            writer.require_no_fault()

    def oom_kills(self):
        """Returns those for the whole guest's memory, and those for a cgroup's."""
        log = self.guest.log_since()
        return log.count("Out of memory: Killed process"), log.count("cgroup out of memory: Killed process")

    def share_in_sync(self):
        return self.looks_in_sync / max(1, self.looks)

    def report(self):
        global_kills, cgroup_kills = self.oom_kills()
        written = sum(writer.last for writer in self.buffered) * BUFFERED.block_bytes // MIB
        replaced = self.guest.log_since().count("the server has ended")
        report(
            f"{self.guest}: longest stall {self.synced.longest_stall_s:.1f} s, {self.synced.last} synced writes, "
            f"{written} MiB buffered, {global_kills} + {cgroup_kills} OOM kills (guest + cgroup), "
            f"its mirror fell behind {self.image.times_behind} times and was in sync {self.share_in_sync():.0%} of the time, "
            f"{replaced} servers replaced"
        )

    def finish(self):
        self.guest.run("systemctl", "stop", *HOGS)
        for writer in self.writers:
            writer.stop()
        for writer in self.writers:
            writer.verify()
        victims = set(re.findall(r"Killed process \d+ \((.*?)\)", self.guest.log_since()))
        assert "longshore" not in victims, victims
        assert all(self.oom_kills()), f"{self.guest} has not run out of memory in both ways; run longer"
        assert self.share_in_sync() >= IN_SYNC_MIN, f"{self.guest} has hardly waited for its mirror, so the run shows little"


def keep_under_pressure(hosts, seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        next_report = min(end, time.monotonic() + REPORT_EVERY_S)
        try:
            while time.monotonic() < next_report:
                time.sleep(0.25)
                for host in hosts:
                    host.watch()
                    host.guest.require_healthy_kernel()
        finally:
            for host in hosts:
                host.report()


def run(system, options):
    with (
        two_guests(system, MEMORY_MIB, DISK_LIMIT) as (one, two),
        Image(one, two, IMAGE_BYTES) as first,
        Image(two, one, IMAGE_BYTES) as second,
    ):
        hosts = [Host(first), Host(second)]
        for host in hosts:
            host.start()
        report("the pressure begins")
        keep_under_pressure(hosts, options.minutes * 60)
        for host in hosts:
            host.finish()
        stop_and_compare(first, second)
        report("all data is whole, the copies are equal, and e2fsck finds nothing")
