"""The file system grows by itself under a writer, also without the mirror, and after a host was full."""

import contextlib
import re

from guests import MIB, report, two_guests, until
from images import Image, stop_and_compare
from system import DATA

from writers import Load, Writer

KEEP_FREE = 128 * MIB
# The file gets 24 MiB, of which the first 8 fit without growth.
LOAD = Load("synced", block_bytes=256 << 10, slots=96, pause_s=0.1)
# It never pauses, so writes end while the mounter asks for the new size.
BUSY_LOAD = Load("direct", block_bytes=4 << 10, slots=1 << 20, pause_s=0)
HEADROOM = 8 * MIB
HOST_FREE = 16 * MIB
# From the keeper, and from ext4.
FAILURE = "cannot grow|resize aborted"


def leave_free(guest, folder, name, free):
    guest.run("fallocate", "--length", guest.call("space", folder)["free"] - free, f"{folder}/{name}")


class Growth:
    def __init__(self, image):
        self.image = image
        self.home = image.home
        self.writers = []

    def size(self):
        return self.home.guest.call("space", self.home.files)["size"]

    @contextlib.contextmanager
    def filling(self, name):
        """A writer makes the file system cross its threshold. Afterwards both copies must have grown."""
        self.old_size = self.size()
        # A quarter must stay free too.
        threshold = max(KEEP_FREE, self.home.look()["status"]["size"] // 4)
        leave_free(self.home.guest, self.home.files, f"ballast-{name}", threshold + HEADROOM)
        writer = Writer(self.home, name, 2, LOAD)
        self.writers.append(writer)
        writer.start()
        yield writer

        self.until_grown()
        self.image.until_in_sync()
        writer.write_more(LOAD.slots // 2)
        writer.stop()
        writer.require_no_fault()
        sizes = [copy.look()["status"]["size"] for copy in (self.home, self.image.mirror)]
        assert sizes[0] == sizes[1] >= self.size(), sizes
        assert self.home.look()["mount"] == {"state": "mounted", "cannot_grow": None}
        report(f"{name}: both copies have grown to {sizes[0] // MIB} MiB under {writer.last} writes")

    def until_grown(self):
        until("the file system to grow", lambda: self.size() > self.old_size)

    def with_mirror(self):
        busy = Writer(self.home, "busy", 3, BUSY_LOAD)
        self.writers.append(busy)
        busy.start()
        with self.filling("with-mirror"):
            self.until_grown()
            busy.stop()
            busy.require_no_fault()

    def without_mirror(self):
        self.image.mirror.stop()
        with self.filling("without-mirror"):
            self.until_grown()
            self.image.mirror.start()

    def with_full_mirror(self):
        guest = self.image.mirror.guest
        leave_free(guest, DATA, "ballast", HOST_FREE)
        with self.filling("full-mirror") as writer:
            until("the full mirror to be named", lambda: self.home.look()["status"]["trouble"] == {"refused": "no_space"})
            self.until_grown()
            writer.write_more(10)
            assert not self.image.record["in_sync"], "the home writes while its record calls a smaller mirror in sync"
            guest.run("rm", f"{DATA}/ballast")

    def with_full_home(self):
        leave_free(self.home.guest, DATA, "ballast", HOST_FREE)
        with self.filling("full-home") as writer:
            why = until("the full home to be named", lambda: self.home.look()["mount"].get("cannot_grow"))
            report(f"the home says: {why}")
            assert "space" in why or "room" in why, why
            writer.write_more(LOAD.slots)
            assert self.size() == self.old_size
            self.home.guest.run("rm", f"{DATA}/ballast")


def run(system, _options):
    with two_guests(system) as guests, Image(*guests, keep_free=KEEP_FREE) as image:
        for copy in (image.home, image.mirror):
            found = copy.look()
            assert found["is_io_flusher"] and found["is_memory_locked"], found
        report("both servers are I/O flushers, and their memory is locked")

        growth = Growth(image)
        growth.with_mirror()
        growth.without_mirror()
        growth.with_full_mirror()
        complaints = [line for line in image.home.guest.log_since().splitlines() if re.search(FAILURE, line)]
        assert not complaints, f"growth has failed although the home had room: {complaints}"
        growth.with_full_home()
        for writer in growth.writers:
            writer.verify()
        stop_and_compare(image)
        report("all data is whole, the copies are equal, and e2fsck finds nothing")
