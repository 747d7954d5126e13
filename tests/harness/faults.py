"""Faults of real hosts. Each lasts for its `with` block. Rules of the firewall are in the hosts' own networks."""

import contextlib
import fcntl
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator

from hosts import HARNESS, Hosts, require

DELAY_S, QUEUE = 0.15, 1
# A slow disk takes no write for the first time, and then works for the second.
FROZEN_S, THAWED_S = 0.4, 0.1
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878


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


@contextlib.contextmanager
def delayed(hosts: Hosts, number: int) -> Iterator[None]:
    """Holds what a host sends to the others."""
    command = [*hosts.within(number), sys.executable, f"{HARNESS}/delay.py", str(QUEUE), str(DELAY_S)]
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
    return stalled(int((hosts.host_folder(number) / "docker.pid").read_text()))


@contextlib.contextmanager
def own_disk(hosts: Hosts, number: int) -> Iterator[int]:
    require(hosts.host_folder(number).is_mount(), f"p{number} has no disk of its own")
    disk = os.open(hosts.host_folder(number), os.O_RDONLY)
    try:
        yield disk
    finally:
        os.close(disk)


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
