"""What a mirror costs: time beside a plain folder, and memory. Both copies and both proxies share this machine."""

import contextlib
import glob
import os
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

from copies import MIB, Pair, until
from proxies import Proxies

sys.path.append(str(Path(__file__).resolve().parents[1] / "bench"))

from ratios import record  # noqa: E402

ROUNDS = int(os.environ.get("ROUNDS", 11))
PGBENCH_S = 5
FILE_BYTES = 512 * MIB
# What a usual cloud volume can write.
LIMITED_MIB_PER_S = 250
WRITE_LIMITS = Path("/sys/fs/cgroup/blkio/blkio.throttle.write_bps_device")
# PostgreSQL refuses to run as root. In a user namespace it has another name, and can still reach root's folders.
AS_USER = ("unshare", "--map-user=nobody")


def postgres(program, *arguments):
    path = max(glob.glob(f"/usr/lib/postgresql/*/bin/{program}"))
    return subprocess.run([*AS_USER, path, *map(str, arguments)], capture_output=True, text=True, check=True).stdout


@contextlib.contextmanager
def server(data, sockets, port, *settings):
    options = " ".join(["-c listen_addresses=", f"-k {sockets} -p {port}", *(f"-c {it}" for it in settings)])
    postgres("pg_ctl", "start", "-D", data, "-o", options, "-l", sockets / f"postgres-{port}.log")
    try:
        yield ["-h", sockets, "-p", port, "-U", "bench"]
    finally:
        postgres("pg_ctl", "stop", "-D", data, "-m", "immediate")


@contextlib.contextmanager
def database(data, sockets, port, has_standby=False):
    postgres("initdb", "--username=bench", "--auth=trust", "--no-sync", data)
    settings = ["synchronous_standby_names=walreceiver"] if has_standby else []
    with server(data, sockets, port, *settings) as address, contextlib.ExitStack() as stack:
        if has_standby:
            postgres("pg_basebackup", *address, "-R", "-c", "fast", "-D", standby := data.with_name("standby"))
            stack.enter_context(server(standby, sockets, port + 1))
        postgres("pgbench", *address, "--initialize", "--scale=10", "postgres")
        postgres("psql", *address, "-c", "checkpoint", "postgres")
        yield address


def transactions_per_s(address, clients):
    printed = postgres("pgbench", *address, f"--client={clients}", f"--time={PGBENCH_S}", "postgres")
    return float(re.search(r"tps = ([\d.]+)", printed)[1])


def mib_per_s(*arguments):
    began = time.monotonic()
    subprocess.run(["dd", "bs=1M", f"count={FILE_BYTES // MIB}", "status=none", *arguments], check=True)
    return FILE_BYTES / MIB / (time.monotonic() - began)


def written_mib_per_s(file):
    return mib_per_s("if=/dev/zero", f"of={file}", "conv=fsync")


def interleaved(pair, measure, subjects):
    """A round counts only if the mirror has been in sync throughout."""
    rounds = []
    for number in range(ROUNDS):
        pair.until_in_sync()
        version, order = pair.record["version"], subjects[:: 1 if number % 2 else -1]
        figures = [measure(subject) for subject in order]
        assert pair.record["version"] == version, "the mirror has fallen behind"
        rounds.append([figures[order.index(subject)] for subject in subjects])
    return rounds


@contextlib.contextmanager
def pair_beside_a_plain_folder(scene):
    folder = scene.folder()
    (plain := folder / "plain").mkdir()
    with (
        Proxies(scene.longshore, folder) as proxies,
        Pair(scene.longshore, folder, size=4096 * MIB, links=proxies.links) as pair,
    ):
        yield pair, plain


def check_pgbench(scene):
    met = []
    with (
        pair_beside_a_plain_folder(scene) as (pair, plain),
        database(pair.home.files / "data", plain.parent, 5000) as mirrored,
        database(plain / "data", plain.parent, 5002) as alone,
        database(plain / "primary", plain.parent, 5004, has_standby=True) as replicated,
    ):
        for clients, target in ((1, 0.35), (8, 0.4)):
            rounds = interleaved(pair, lambda it, n=clients: transactions_per_s(it, n), [mirrored, alone, replicated])
            met.append(record(f"mirror: pgbench, {clients} at a time", "plain folder", "tps", rounds, target))
        rounds = [(ours, theirs) for ours, _, theirs in rounds]
        met.append(record("mirror: pgbench, 8 at a time, with a second copy", "synchronous replication", "tps", rounds, 0.8))
    assert all(met), "a target is missed"


def check_files(scene):
    with pair_beside_a_plain_folder(scene) as (pair, plain):
        files = [pair.home.files / "file", plain / "file"]
        rounds = interleaved(pair, written_mib_per_s, files)
        met = [record("mirror: sequential writes", "plain folder", "MiB/s", rounds, 0.35)]
        rounds = interleaved(pair, lambda it: statistics.median(mib_per_s(f"if={it}", "of=/dev/null") for _ in range(9)), files)
        met.append(record("mirror: cached reads", "plain folder", "MiB/s", rounds, 0.95))
    assert all(met), "a target is missed"


@contextlib.contextmanager
def limited_disk(folder):
    """A file system on a loop device, whose writes the kernel limits."""

    def run(*command):
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    folder.mkdir()
    run("fallocate", "--length=4G", file := folder.with_suffix(".img"))
    with contextlib.ExitStack() as stack:
        device = run("losetup", "--direct-io=on", "--find", "--show", file)
        stack.callback(run, "losetup", "--detach", device)
        file.unlink()
        run("mkfs.ext4", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", device)
        run("mount", device, folder)
        stack.callback(run, "umount", "--lazy", folder)

        number = Path(f"/sys/block/{Path(device).name}/dev").read_text().strip()
        stack.callback(WRITE_LIMITS.write_text, f"{number} 0")
        WRITE_LIMITS.write_text(f"{number} {LIMITED_MIB_PER_S * MIB}")
        yield folder


def check_writes_on_limited_disks(scene):
    """Each copy has a disk of its own, as on two hosts."""
    if not WRITE_LIMITS.exists():
        return "skipped: only control groups of version 1 can limit a whole device"
    folder = scene.folder()
    with (
        limited_disk(folder / "first") as first,
        limited_disk(folder / "second") as second,
        Proxies(scene.longshore, folder) as proxies,
        Pair(scene.longshore, folder, disks=[first, second], size=3072 * MIB, links=proxies.links) as pair,
    ):
        rounds = interleaved(pair, written_mib_per_s, [pair.home.files / "file", first / "file"])
    assert record(f"mirror: sequential writes, disks of {LIMITED_MIB_PER_S} MiB/s", "plain folder", "MiB/s", rounds, 0.35)


def memory_mib(copy):
    """The proportional share: the processes map the same program."""
    rollups = [Path(f"/proc/{process}/smaps_rollup").read_text() for process in copy.processes()]
    return sum(int(re.search(r"Pss:\s*(\d+)", it)[1]) for it in rollups) / 1024


def check_memory(scene):
    lines, figures = [], []
    for image_mib, data_mib in ((512, 200), (5120, 2000)):
        with Pair(scene.longshore, scene.folder(), size=image_mib * MIB) as pair:
            filled = ["dd", "if=/dev/urandom", f"of={pair.home.files}/data", "bs=1M", f"count={data_mib}", "conv=fsync"]
            subprocess.run(filled, check=True, capture_output=True)
            flushes = pair.home.look()["flushes"]
            until("some idle seconds", lambda pair=pair, seen=flushes: pair.home.look()["flushes"] > seen + 3)
            figures += [memory_mib(pair.home), memory_mib(pair.mirror)]
            lines.append(f"{data_mib} MiB of data: home {figures[-2]:.1f} MiB, mirror {figures[-1]:.1f} MiB")
    assert max(figures) <= 24, lines
    return "; ".join(lines)
