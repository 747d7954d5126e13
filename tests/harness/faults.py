"""Faults of real hosts. Each lasts for its `with` block. Rules of the firewall are in the hosts' own networks."""

import contextlib
import fcntl
import itertools
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from hosts import HARNESS, Hosts, require

DELAY_S, QUEUE = 0.15, 1
# A slow disk takes no write for the first time, and then works for the second.
FROZEN_S, THAWED_S = 0.4, 0.1
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
CGROUPS = Path("/sys/fs/cgroup")
HAS_CGROUP_V2 = (CGROUPS / "cgroup.controllers").exists()
# The kernel's default.
CPU_PERIOD_US = 100_000


@contextlib.contextmanager
def rule(hosts: Hosts, number: int, chain: str, *words: str) -> Iterator[None]:
    hosts.run(*hosts.within(number), "iptables", "--insert", chain, *words)
    try:
        yield
    finally:
        hosts.run(*hosts.within(number), "iptables", "--delete", chain, *words)


@contextlib.contextmanager
def dropped(hosts: Hosts, ways: list[tuple[int, int]]) -> Iterator[None]:
    """Of each pair, the first host's packets do not reach the second. Clients reach both."""
    with contextlib.ExitStack() as stack:
        for target in sorted({target for _, target in ways}):
            sources = ",".join(hosts.addresses[source - 1] for source, to in ways if to == target)
            stack.enter_context(rule(hosts, target, "INPUT", "--source", sources, "--jump", "DROP"))
        yield


def cut_off(hosts: Hosts, number: int) -> contextlib.AbstractContextManager[None]:
    """A host without power has no network, and so takes no rule."""
    others = [other for other in hosts.numbers if other != number and os.path.exists(hosts.networks[other - 1])]
    return dropped(hosts, [way for other in others for way in ((number, other), (other, number))])


def all_links_cut(hosts: Hosts) -> contextlib.AbstractContextManager[None]:
    return dropped(hosts, list(itertools.permutations(hosts.numbers, 2)))


@contextlib.contextmanager
def delayed(hosts: Hosts, number: int, delay_s: float = DELAY_S) -> Iterator[None]:
    """Holds what a host sends to the others."""
    command = [*hosts.within(number), sys.executable, f"{HARNESS}/delay.py", str(QUEUE), str(delay_s)]
    others = ",".join(hosts.addresses[other - 1] for other in hosts.numbers if other != number)
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as queue:
        try:
            require(queue.stdout and queue.stdout.readline(), "cannot delay packets; the kernel needs NFQUEUE")
            with rule(hosts, number, "OUTPUT", "--destination", others, "--jump", "NFQUEUE", "--queue-num", str(QUEUE)):
                yield
        finally:
            queue.kill()


@contextlib.contextmanager
def power_cut(hosts: Hosts, number: int) -> Iterator[None]:
    hosts.power_off(number)
    yield
    hosts.power_on(number)


@contextlib.contextmanager
def killed_node(hosts: Hosts, number: int) -> Iterator[None]:
    hosts.nodes[number].kill()
    hosts.nodes[number].wait()
    yield
    hosts.start_node(number, "run")


@contextlib.contextmanager
def stopped_node(hosts: Hosts, number: int) -> Iterator[None]:
    hosts.stop_node(number)
    yield
    hosts.start_node(number, "run")


@contextlib.contextmanager
def stopped_engine(hosts: Hosts, number: int) -> Iterator[None]:
    hosts.stop_engine(number)
    yield
    hosts.start_engine(number)


@contextlib.contextmanager
def shut_down(hosts: Hosts, *numbers: int) -> Iterator[None]:
    """The hosts shut down at the same time, and boot afterwards."""
    with ThreadPoolExecutor(len(numbers)) as pool:
        list(pool.map(hosts.shut_down, numbers))
    yield
    for number in numbers:
        hosts.power_on(number)


@contextlib.contextmanager
def stalled(process: int) -> Iterator[None]:
    os.kill(process, signal.SIGSTOP)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGCONT)


def stalled_node(hosts: Hosts, number: int) -> contextlib.AbstractContextManager[None]:
    return stalled(hosts.nodes[number].pid)


def stalled_engine(hosts: Hosts, number: int) -> contextlib.AbstractContextManager[None]:
    return stalled(hosts.engine_process(number))


def stalled_proxy(hosts: Hosts, number: int) -> contextlib.AbstractContextManager[None]:
    [proxy] = hosts.proxies(number)
    return stalled(proxy)


@contextlib.contextmanager
def paused(hosts: Hosts, number: int) -> Iterator[None]:
    """As a virtual machine: no process runs, and its kernel answers no packet."""
    stopped: set[int] = set()
    silence = rule(hosts, number, "PREROUTING", "--table", "raw", "--in-interface", "eth0", "--jump", "DROP")
    with contextlib.ExitStack() as stack, silence:
        # A process may fork before its signal arrives.
        while running := [it for it in hosts.all_processes(number) if it not in stopped]:
            stopped.update(running)
            for process in running:
                with contextlib.suppress(ProcessLookupError):
                    stack.enter_context(stalled(process))
        yield


def group_of(process: int, controller: str) -> Path:
    lines = [line.split(":", 2) for line in Path(f"/proc/{process}/cgroup").read_text().splitlines()]
    [path] = [path for _, names, path in lines if ("" if HAS_CGROUP_V2 else controller) in names.split(",")]
    return top_group(controller) / path.removeprefix("/")


def top_group(controller: str) -> Path:
    return CGROUPS if HAS_CGROUP_V2 else CGROUPS / controller


def is_frozen(process: int) -> bool:
    """Whether no thread of its group can run another instruction of its program.

    A thread that waits for a sync keeps the group in the state FREEZING, and freezes when the sync returns.
    """
    group = group_of(process, "freezer")
    if HAS_CGROUP_V2:
        is_complete = "frozen 1" in (group / "cgroup.events").read_text()
        has_begun = "1" in (group / "cgroup.freeze").read_text()
    else:
        state = (group / "freezer.state").read_text().strip()
        is_complete, has_begun = state == "FROZEN", state == "FREEZING"
    threads = group / ("cgroup.threads" if HAS_CGROUP_V2 else "tasks")
    return is_complete or (has_begun and not any(map(is_runnable, threads.read_text().split())))


def is_runnable(thread: str) -> bool:
    try:
        return Path(f"/proc/{thread}/stat").read_text().rpartition(") ")[2].startswith("R")
    except OSError:
        return False


@contextlib.contextmanager
def control_group(hosts: Hosts, controller: str, processes: list[int]) -> Iterator[Path]:
    """A new group for these processes. Afterwards they return to their own, and their new children to that of this program."""
    group = top_group(controller) / hosts.folder.name
    origins: dict[int, Path] = {}
    group.mkdir()
    try:
        for process in processes:
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                origins[process] = group_of(process, controller)
                (group / "cgroup.procs").write_text(str(process))
        yield group
    finally:
        while members := (group / "cgroup.procs").read_text().split():
            for member in members:
                origin = origins.get(int(member))
                target = origin if origin and origin.exists() else group_of(os.getpid(), controller)
                with contextlib.suppress(ProcessLookupError):
                    (target / "cgroup.procs").write_text(member)
        group.rmdir()


@contextlib.contextmanager
def limit(file: Path, value: int) -> Iterator[None]:
    before = file.read_text()
    file.write_text(str(value))
    try:
        yield
    finally:
        file.write_text(before)


@contextlib.contextmanager
def starved(hosts: Hosts, number: int, cores: float) -> Iterator[None]:
    """With cgroup v2, containers keep their speed: the guard would not find a process that has left its group."""
    processes = hosts.daemons(number) if HAS_CGROUP_V2 else hosts.all_processes(number)
    file = "cpu.max" if HAS_CGROUP_V2 else "cpu.cfs_quota_us"
    with control_group(hosts, "cpu", processes) as group, limit(group / file, int(cores * CPU_PERIOD_US)):
        yield


@contextlib.contextmanager
def own_memory(hosts: Hosts, number: int) -> Iterator[Path]:
    """Restarts a node in a group that pays for all its pages. So it runs a copy of the binary, which nobody has cached."""
    shared, copy = hosts.longshore, hosts.folder / "own-longshore"
    if not copy.exists():
        shutil.copy(shared, copy)
    hosts.stop_node(number)
    with open(copy, "rb") as file:
        os.fsync(file)
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    hosts.longshore = str(copy)
    hosts.start_node(number, "run")
    hosts.longshore = shared
    with control_group(hosts, "memory", [hosts.nodes[number].pid]) as group:
        yield group


def short_of_memory(group: Path, spare_bytes: int) -> contextlib.AbstractContextManager[None]:
    """Leaves the group of `own_memory` what it cannot give back, and this much for its code and its files."""
    used, cached, most = (
        ("memory.current", "file", "memory.max") if HAS_CGROUP_V2 else ("memory.usage_in_bytes", "cache", "memory.limit_in_bytes")
    )
    statistics = dict(line.split() for line in (group / "memory.stat").read_text().splitlines())
    return limit(group / most, int((group / used).read_text()) - int(statistics[cached]) + spare_bytes)


@contextlib.contextmanager
def own_disk(hosts: Hosts, number: int) -> Iterator[int]:
    require(hosts.host_folder(number).is_mount(), f"p{number} has no disk of its own")
    disk = os.open(hosts.host_folder(number), os.O_RDONLY)
    try:
        yield disk
    finally:
        os.close(disk)


@contextlib.contextmanager
def stalled_disk(hosts: Hosts, number: int) -> Iterator[None]:
    with own_disk(hosts, number) as disk:
        fcntl.ioctl(disk, FIFREEZE, 0)
        try:
            yield
        finally:
            fcntl.ioctl(disk, FITHAW, 0)


@contextlib.contextmanager
def slow_disk(hosts: Hosts, number: int) -> Iterator[None]:
    enough = threading.Event()

    def stutter(disk: int) -> None:
        while not enough.wait(THAWED_S):
            fcntl.ioctl(disk, FIFREEZE, 0)
            enough.wait(FROZEN_S)
            fcntl.ioctl(disk, FITHAW, 0)

    with own_disk(hosts, number) as disk:
        thread = threading.Thread(target=stutter, args=[disk])
        thread.start()
        try:
            yield
        finally:
            enough.set()
            thread.join()


@contextlib.contextmanager
def full_disk(hosts: Hosts, number: int, spare_bytes: int = 0) -> Iterator[None]:
    """A node that ends meanwhile is started again afterwards, as systemd would go on trying."""
    with own_disk(hosts, number) as disk, open(os.open(".", os.O_TMPFILE | os.O_WRONLY, dir_fd=disk), "wb") as filler:
        size, step = 0, 1 << 30
        while step >= 4096:
            try:
                os.posix_fallocate(filler.fileno(), size, step)
                size += step
            except OSError:
                step //= 4
        if spare_bytes:
            filler.truncate(size - spare_bytes)
            os.fsync(filler)
        yield
    if hosts.nodes[number].poll() is not None:
        hosts.start_node(number, "run")
