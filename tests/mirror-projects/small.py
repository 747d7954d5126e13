"""Three hosts of 1 GiB and half a core each run an application of docs/examples, with its backups and a mirror.

A control group limits all of a host: its engine, its containers and Longshore. HOST_MIB sets another size.
"""

import atexit
import contextlib
import math
import os
import random
import re
import threading
from collections import Counter
from pathlib import Path

from example_cuts import DefaultHosts, Examples

from faults import CGROUPS, CPU_PERIOD_US, HAS_CGROUP_V2, top_group
from hosts import SCRIPTS, arguments_of
from layers import MIB

HOSTS = 3
# Their servers would run outside the limits.
HAS_LOSSY_DISKS = False
HOST_MIB, HOST_CORES = int(os.environ.get("HOST_MIB", 1024)), 0.5
LONGSHORE_MIB_MAX = 200
SAMPLE_EVERY_S = 0.2


class SmallHosts(DefaultHosts):
    def group(self, number):
        return f"{self.folder.name}-{number}"

    def form(self):
        atexit.register(self.remove_groups)
        for number in self.numbers:
            self.make_group(number)
            # A process pays for its memory in the group in which it has got it.
            self.power_off(number)
            self.start_engine(number)
        super().form()

    def make_group(self, number):
        memory, cpu = (top_group(controller) / self.group(number) for controller in ("memory", "cpu"))
        for folder in (memory, cpu):
            (folder / "daemons").mkdir(parents=True, exist_ok=True)
        (memory / ("memory.max" if HAS_CGROUP_V2 else "memory.limit_in_bytes")).write_text(str(HOST_MIB * MIB))
        (cpu / ("cpu.max" if HAS_CGROUP_V2 else "cpu.cfs_quota_us")).write_text(str(int(HOST_CORES * CPU_PERIOD_US)))

    def remove_groups(self):
        for top in [CGROUPS, *CGROUPS.iterdir()]:
            for group in top.glob(f"{self.folder.name}-*"):
                for folder, _, _ in os.walk(group, topdown=False):
                    os.rmdir(folder)

    def limited_start(self, number):
        """The words before a command that runs within the limits of a host."""
        files = {top_group(controller) / self.group(number) / "daemons/cgroup.procs" for controller in ("memory", "cpu")}
        return ["sh", "-ec", "".join(f"echo $$ >{file}; " for file in files) + 'exec "$@"', "sh"]

    def within(self, number):
        return [*self.limited_start(number), *super().within(number)]

    def start_engine(self, number):
        start = [SCRIPTS / "docker-hosts", "start", f"host-{number}", "--dir", self.folder / "h"]
        self.run(*self.limited_start(number), "env", f"LONGSHORE_CGROUP_PARENT=/{self.group(number)}", *start)

    def kills(self):
        """Cgroup v1 forgets those of a container with its group, so the kernel's log is asked."""
        return [line for line in self.run("dmesg").stdout.splitlines() if f"oom_memcg=/{self.folder.name}-" in line]

    def longshore_mib(self, number):
        """By the command of each process. The pages of the program count once."""
        used = Counter()
        for process in self.daemons(number):
            with contextlib.suppress(OSError, KeyError, IndexError):
                if os.path.samefile(f"/proc/{process}/exe", self.longshore):
                    kib = dict(re.findall(r"Rss(\w+):\s*(\d+)", Path(f"/proc/{process}/status").read_text()))
                    used[arguments_of(process)[1]] += math.ceil((int(kib["Anon"]) + int(kib["Shmem"])) / 1024)
                    used["the program"] = max(used["the program"], math.ceil(int(kib["File"]) / 1024))
        return used

    def daemons(self, number):
        """Without a command, since it is asked several times a second."""
        return list(map(int, (top_group("memory") / self.group(number) / "daemons/cgroup.procs").read_text().split()))


KIND = SmallHosts


@contextlib.contextmanager
def sampled_peaks(hosts):
    peaks, stop = {number: Counter() for number in hosts.numbers}, threading.Event()

    def sample():
        while not stop.wait(SAMPLE_EVERY_S):
            for number in hosts.numbers:
                peaks[number] = max(peaks[number], hosts.longshore_mib(number), key=Counter.total)

    threading.Thread(target=sample, daemon=True).start()
    try:
        yield peaks
    finally:
        stop.set()


def check_nothing_is_killed_in_deploys_backups_and_failovers(hosts):
    examples, dice = Examples(hosts), random.Random(random.random())
    with sampled_peaks(hosts) as peaks, examples.running():
        for number in range(1, hosts.cuts + 1):
            for name in hosts.applications:
                hosts.until_idle(name)
                hosts.command("point", "create", name)
            examples.cut(number, dice)
            examples.until_guarded()
        examples.judge_writers()
        examples.judge_rows()

    examples.conclude(f"{hosts.cuts} cuts on hosts of {HOST_MIB} MiB")
    assert not hosts.kills(), hosts.kills()
    shown = "; ".join(f"p{number}: {peak.total()} MiB, {dict(peak)}" for number, peak in peaks.items())
    assert all(0 < peak.total() < LONGSHORE_MIB_MAX for peak in peaks.values()), shown
    return f"{dict(examples.counts)}; the most memory of Longshore: {shown}"
