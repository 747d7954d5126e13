"""The lossy disk and the writers find a missing sync, and accept applications that sync. No node takes part."""

import contextlib
import mmap
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import lossy_disk
from checks import eventually, same, says
from lossy_disk import BLOCK, LoopDevice, LossyDisk
from writers import KINDS, WriterError, Writers

MIB = 1 << 20
FILE_KINDS = ("sqlite", "uploads")
# A cut can come just after an application's own periodic flush, and then it loses nothing.
CUTS_TO_FIND_A_BUG = 5


@dataclass
class Bench:
    folder: Path
    cuts: int

    def new_folder(self):
        return Path(tempfile.mkdtemp(dir=self.folder))

    def disk(self):
        return LossyDisk(self.new_folder(), 1024 * MIB, random.getrandbits(32))


@contextlib.contextmanager
def prepared(_longshore, cuts):
    # Not in TMPDIR, whose path may be too long for the databases' sockets.
    folder = Path(tempfile.mkdtemp(prefix="longshore-power-", dir="/tmp"))
    try:
        yield Bench(folder, cuts)
    except BaseException:
        print(f"the logs are kept in {folder}", flush=True)
        raise
    shutil.rmtree(folder)


def cut_under(writers, disk, longest_s):
    """Lets them write, and cuts the power. Returns the time of the cut, with the power on again."""
    writers.start(disk.path)
    time.sleep(random.uniform(0.1, longest_s))
    cut_time = disk.freeze()
    writers.kill()
    disk.cut()
    writers.reap()
    disk.power_on()
    return cut_time


def fill(file, version, blocks):
    """Writes around the page cache."""
    with lossy_disk.opened(file, os.O_WRONLY | os.O_CREAT | os.O_DIRECT) as descriptor, mmap.mmap(-1, blocks * BLOCK) as aligned:
        aligned.write(bytes([version]) * len(aligned))
        same(os.write(descriptor, aligned), len(aligned))


def sync(path):
    with lossy_disk.opened(path, os.O_RDONLY) as descriptor:
        os.fsync(descriptor)


def check_quick_blocks_keep_their_flushed_value_or_a_later_one(bench):
    blocks = 256
    survivors = set()
    with bench.disk() as disk:
        file = disk.path / "file"
        for _ in range(10):
            fill(file, 1, blocks)
            fill(file, 2, blocks)
            sync(file)
            sync(disk.path)
            fill(file, 3, blocks)
            fill(file, 4, blocks)
            lost = disk.cut()
            disk.power_on()

            content = file.read_bytes()
            versions = content[::BLOCK]
            same(content, b"".join(bytes([version]) * BLOCK for version in versions))
            assert lost >= blocks - versions.count(4), f"the cut reports only {lost} lost blocks"
            survivors |= set(versions)
    same(survivors, {2, 3, 4})


def check_quick_frozen_disk_answers_nothing_and_the_cut_fails_it(bench):
    with bench.disk() as disk, open(disk.path / "file", "wb") as file:
        disk.freeze()
        writer = subprocess.Popen(["dd", "if=/dev/zero", "count=1", "conv=fsync"], stdout=file, stderr=subprocess.DEVNULL)
        # /proc/PID/stat has the state after the name.
        eventually(lambda: "(dd) D" in Path(f"/proc/{writer.pid}/stat").read_text(), 10)
        disk.cut()
        same(writer.wait(10), 1)
        disk.power_on()
        same(os.listdir(disk.path), ["lost+found"])


def check_quick_killed_test_leaves_no_mount_and_no_loop_device(bench):
    program = """if True:
        import pathlib, sys, lossy_disk
        with lossy_disk.LossyDisk(pathlib.Path(sys.argv[1]), 64 << 20, 1) as disk:
            (disk.path / "file").write_text("dirty")
            disk.freeze()
            print(disk.devices[0].name, disk.devices[0].sequence.strip(), flush=True)
            sys.stdin.read()
    """
    folder = bench.new_folder()
    harness = Path(lossy_disk.__file__).parent
    command = [sys.executable, "-Bc", program, folder]
    with subprocess.Popen(
        command, cwd=harness, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0
    ) as test:
        name, sequence = test.stdout.readline().split()
        device = LoopDevice(name, f"{sequence}\n")
        assert device.is_attached()
        says(Path("/proc/mounts").read_text(), str(folder))
        os.killpg(test.pid, signal.SIGKILL)
    eventually(lambda: not device.is_attached() and str(folder) not in Path("/proc/mounts").read_text(), 10)


def find_missing_sync(bench, kind):
    with bench.disk() as disk, Writers(bench.new_folder(), [kind], syncs=False) as writers:
        writers.set_up(disk.path)
        for _ in range(CUTS_TO_FIND_A_BUG):
            try:
                writers.verify(disk.path, cut_under(writers, disk, 0.3))
            except WriterError as error:
                same(list(error.failures), [kind])
                says(error.failures[kind], "synced writes are lost")
                return
    raise AssertionError(f"{kind} does not sync, and has passed {CUTS_TO_FIND_A_BUG} power cuts")


def survive(bench, kinds, longest_s):
    synced = 0
    lost_unsynced = 0
    with bench.disk() as disk, Writers(bench.new_folder(), kinds) as writers:
        writers.set_up(disk.path)
        for _ in range(bench.cuts):
            verdict = writers.verify(disk.path, cut_under(writers, disk, longest_s))
            synced += verdict.synced
            lost_unsynced += verdict.lost_unsynced
        used_mib = shutil.disk_usage(disk.path).used // MIB
    # A cut leaves a journal to replay, and e2fsck replays it only if it may write.
    subprocess.run(["e2fsck", "-p", "-E", "journal_only", disk.image], check=True, stdout=subprocess.DEVNULL)
    checked = subprocess.run(["e2fsck", "-fn", disk.image], capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout
    assert lost_unsynced, "no cut has lost an unsynced write"
    return f"{bench.cuts} cuts kept {synced} synced writes and lost {lost_unsynced} others; {used_mib} MiB are in use"


def check_quick_files_without_sync_lose_writes(bench):
    for kind in FILE_KINDS:
        find_missing_sync(bench, kind)


def check_quick_files_with_sync_lose_none(bench):
    return survive(Bench(bench.folder, min(bench.cuts, 3)), FILE_KINDS, 0.3)


def check_servers_without_sync_lose_writes(bench):
    for kind in ("postgres", "mariadb"):
        find_missing_sync(bench, kind)


def damage(data):
    """Each application's log must not be able to repair it."""
    # Only pg_amcheck reads this catalog, pg_description.
    for file in data.glob("postgres/base/*/2609"):
        file.write_bytes(file.read_bytes().replace(b"function", b"fraction"))
    table = data / "mariadb/mysql/writes.ibd"
    table.write_bytes(b"x" * table.stat().st_size)
    with contextlib.closing(sqlite3.connect(data / "sqlite/writes.db", isolation_level=None)) as database:
        database.execute("UPDATE writes SET content = content || '0' WHERE number = 1")
    os.truncate(data / "uploads/1", 100)


def check_damage_is_found_in_each_application(bench):
    with bench.disk() as disk, Writers(bench.new_folder()) as writers:
        writers.set_up(disk.path)
        cut_time = cut_under(writers, disk, 0.5)
        damage(disk.path)
        try:
            writers.verify(disk.path, cut_time)
        except WriterError as error:
            same(tuple(error.failures), KINDS)
            return
    raise AssertionError("the damaged data has passed")


def check_all_applications_keep_their_synced_writes(bench):
    return survive(bench, KINDS, 1.5)


def check_each_sync_sends_a_flush(bench):
    with bench.disk() as disk, open(disk.path / "file", "wb", buffering=0) as file:
        began = time.monotonic()
        for _ in range(256):
            file.write(bytes(MIB))
        os.fsync(file.fileno())
        mib_per_s = 256 / (time.monotonic() - began)

        began = time.monotonic()
        flushes = disk.flushes()
        for block in range(2000):
            os.pwrite(file.fileno(), b"x" * BLOCK, block * BLOCK)
            os.fdatasync(file.fileno())
        syncs_per_s = 2000 / (time.monotonic() - began)
        assert disk.flushes() >= flushes + 2000, "some syncs sent no flush"
    return f"{mib_per_s:.0f} MiB/s, {syncs_per_s:.0f} syncs/s"
