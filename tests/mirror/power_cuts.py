"""Power cuts of the home, the mirror or both, on disks that lose unflushed blocks, under four applications."""

import os
import random
import signal
import time
from collections import Counter

from copies import MIB, Pair, signal_all, until
from lossy_disk import LossyDisk
from proxies import Proxies
from writers import KINDS, Writers

IMAGE_BYTES = 512 * MIB
DISK_BYTES = 2048 * MIB
UNSYNCED_AGE_MAX_S = 2


class Trial:
    def __init__(self, pair, disks, proxies, writers, chance):
        self.pair, self.proxies, self.writers, self.chance = pair, proxies, writers, chance
        self.disks = {pair.home: disks[0], pair.mirror: disks[1]}
        self.counts, self.oldest_lost_s = Counter(), 0.0

    def cut(self, *copies):
        """Returns the moment of the cut. The other host sees silence first, and not a closed connection."""
        processes = [process for copy in copies for process in copy.processes()]
        cut_time = min([self.disks[copy].freeze() for copy in copies])
        signal_all(processes, signal.SIGSTOP)
        for copy in copies:
            self.proxies.kill(copy.number)
        if self.pair.home in copies:
            self.writers.kill()
        else:
            until("the home to go on alone", lambda: not self.pair.record["in_sync"])

        signal_all(processes, signal.SIGKILL)
        for copy in copies:
            self.counts["blocks lost by the disks"] += self.disks[copy].cut()
        if self.pair.home in copies:
            self.writers.reap()
        for copy in copies:
            copy.reap()
        return cut_time

    def power_on(self, copy):
        self.disks[copy].power_on()
        self.proxies.start(copy.number)
        copy.start()

    def recover(self, cut_time):
        """The mount replays the journal, after which e2fsck can judge the image."""
        home = self.pair.home
        home.mount()
        home.stop()
        home.require_clean_file_system()
        home.start()
        home.mount()

        verdict = self.writers.verify(home.files, cut_time)
        self.counts["synced writes"] += verdict.synced
        self.counts["other writes"] += verdict.unsynced
        self.counts["other writes lost"] += verdict.lost_unsynced
        self.oldest_lost_s = max(self.oldest_lost_s, verdict.oldest_lost_s)
        self.writers.start(home.files)

    def take_over(self, cut_time):
        self.pair.promote()
        self.recover(cut_time)
        self.power_on(self.pair.mirror)
        self.pair.reuse_old_home()

    def home(self):
        self.take_over(self.cut(self.pair.home))

    def mirror(self):
        self.cut(self.pair.mirror)
        self.power_on(self.pair.mirror)

    def both_and_the_mirror_returns(self):
        cut_time = self.cut(self.pair.home, self.pair.mirror)
        self.power_on(self.pair.mirror)
        self.take_over(cut_time)

    def both_and_the_home_returns(self):
        cut_time = self.cut(self.pair.home, self.pair.mirror)
        self.power_on(self.pair.mirror)
        self.power_on(self.pair.home)
        self.recover(cut_time)

    def run(self, cuts):
        kinds = [self.home, self.both_and_the_home_returns, self.mirror, self.both_and_the_mirror_returns]
        for number in range(cuts):
            if number % len(kinds) == 0:
                self.chance.shuffle(kinds)
            self.pair.until_in_sync()
            time.sleep(self.chance.uniform(0, 1.5))
            # A busy machine may have made the mirror fall behind meanwhile.
            self.pair.until_in_sync()
            kinds[number % len(kinds)]()
            if number % 10 == 9:
                print(f"        {number + 1} of {cuts}: {self}", flush=True)

    def __str__(self):
        counts = ", ".join(f"{count} {what}" for what, count in self.counts.items())
        return f"{counts}; the oldest lost one was {self.oldest_lost_s:.2f} s old"


def check_no_synced_write_is_lost(scene):
    cuts, folder = int(os.environ.get("CUTS", 4)), scene.folder()
    for name in ("a", "b", "work"):
        (folder / name).mkdir()
    with (
        Writers(folder / "work", KINDS) as writers,
        LossyDisk(folder / "a", DISK_BYTES, scene.seed) as first,
        LossyDisk(folder / "b", DISK_BYTES, scene.seed + 1) as second,
        Proxies(scene.longshore, folder) as proxies,
        Pair(scene.longshore, folder, "automatic", [first.path, second.path], IMAGE_BYTES, proxies.links) as pair,
    ):
        writers.set_up(pair.home.files)
        writers.start(pair.home.files)
        trial = Trial(pair, [first, second], proxies, writers, random.Random(scene.seed))
        trial.run(cuts)
        writers.kill()
        writers.reap()
        pair.stop_and_compare()
    assert trial.oldest_lost_s <= UNSYNCED_AGE_MAX_S, trial
    return f"{cuts} cuts: {trial}"
