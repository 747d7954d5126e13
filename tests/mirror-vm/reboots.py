"""Reboots of the home under systemd do not hang and lose no write, with the mirror alive or dead."""

import random
import time

from guests import HANG_S, report, two_guests
from images import Image, stop_and_compare

from writers import Load, Writer

REBOOTS = 20
DEAD_EVERY = 4
SYNCED = Load("synced", block_bytes=8 << 10, slots=512, pause_s=0.05)
BUFFERED = Load("buffered", block_bytes=32 << 10, slots=256, pause_s=0.05)
COMPARISON = "comparing the image with its mirror"


class Reboots:
    def __init__(self, image):
        self.image = image
        self.home = image.home
        self.guest = image.home.guest
        self.synced = Writer(self.home, "synced", 2, SYNCED)
        self.buffered = Writer(self.home, "buffered", 3, BUFFERED)
        self.writers = [self.synced, self.buffered]

    def write(self, is_ordered=True):
        for writer in self.writers:
            writer.start(is_ordered)
        for writer in self.writers:
            writer.write_more(20)
        time.sleep(random.uniform(0, 1))
        self.image.until_in_sync()

    def reboot(self, name, is_mirror_dead=False):
        """Returns whether the copies were compared afterwards."""
        mirror = self.image.mirror
        seconds = self.guest.shut_down("reboot")
        self.guest.require_healthy_kernel()
        for writer in self.writers:
            writer.read()

        mark = self.guest.mark()
        self.guest.power_on()
        if is_mirror_dead:
            mirror.guest.power_on()
        self.guest.until_booted()
        self.image.has_majority = True
        self.home.start_relay()
        self.home.start()
        self.home.mount()
        if is_mirror_dead:
            mirror.guest.until_booted()
            mirror.start_relay()
            mirror.start()
        self.image.until_in_sync()

        has_compared = COMPARISON in self.guest.log_since(mark)
        report(f"{name}: shut down in {seconds:.1f} s; {'compared' if has_compared else 'no comparison'}")
        return has_compared

    def with_mirror(self, name="mirror alive", is_ordered=True):
        self.write(is_ordered)
        assert not self.reboot(name), "an orderly reboot must need no comparison"

    def with_dead_mirror(self):
        self.write()
        self.image.mirror.guest.cut_power()
        # The shutdown begins before or after the home has given up on its mirror.
        time.sleep(random.uniform(0, 4))
        self.reboot("mirror dead", is_mirror_dead=True)

    def without_mirror_and_log(self):
        """The node stops before the keeper. If the mirror dies then, nothing can commit `Behind`, and no flush returns."""
        # Not even SIGKILL ends a writer that waits for a flush. systemd waits four times this long before it stops the keeper.
        for writer in self.writers:
            writer.settings.append("TimeoutStopSec=3")
        self.write()
        self.image.has_majority = False
        self.image.mirror.guest.cut_power()
        self.reboot("mirror dead, no majority", is_mirror_dead=True)
        self.give_up_unsynced_writes()

    def after_kill(self):
        self.write()
        self.guest.run("systemctl", "kill", "--signal=KILL", self.home.unit)
        self.guest.run("sync", limit_s=HANG_S)
        assert self.reboot("unit killed"), "an unclean end must be followed by a comparison"
        self.give_up_unsynced_writes()

    def give_up_unsynced_writes(self):
        """After an unclean end, writes may fail, and only synced ones must last."""
        self.buffered.last = 0
        for writer in self.writers:
            writer.faults = [fault for fault in writer.faults if not fault.startswith("error")]


def run(system, options):
    with two_guests(system) as guests, Image(*guests) as image:
        # Each start of the writers checks what they had written before the reboot.
        reboots = Reboots(image)
        reboots.with_mirror("writers not ordered", is_ordered=False)
        reboots.after_kill()
        for number in range(1, (options.count or REBOOTS) + 1):
            if number % DEAD_EVERY == 2:
                reboots.with_dead_mirror()
            else:
                reboots.with_mirror()
        reboots.without_mirror_and_log()

        for writer in reboots.writers:
            writer.verify()
        stop_and_compare(image)
        report(f"{reboots.synced.last} synced writes; none is lost, the copies are equal, and e2fsck finds nothing")
