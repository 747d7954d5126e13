"""Recovery points of 1 GiB beside restic. Usage: recovery-bench.py LONGSHORE IMAGE SOCKET_1 SOCKET_2 SOCKET_3

Each round has a new fleet and a new repository. The data is random, so nothing can be compressed.
"""

import os
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

from fleet import running_fleet, until

LONGSHORE, IMAGE, *ENGINES = sys.argv[1:]
ROUNDS = int(os.environ.get("LONGSHORE_ROUNDS", "5"))
BYTES, PAGE = 1 << 30, 4096
# Notes the time every 10 ms.
WRITER = "trap 'exit 0' TERM; while true; do read now rest < /proc/uptime; echo $now >> /data/ticks; sleep 0.01; done"
# Changes up to 100 random pages a second while /data/busy exists.
# That file has the numbers of files and of their pages.
BUSY = """while sleep 0.01; do [ -e /data/busy ] && read files pages < /data/busy && busybox dd status=none if=/dev/urandom bs=4096 \\
    count=1 conv=notrunc of=/data/file-$((RANDOM % files)) seek=$(((RANDOM * 32768 + RANDOM) % pages)); done &"""
IDLE_SESSIONS, IDLE_SECONDS = 1000, 20
# What is measured, its unit, and the most that is asked for 1,000 files and for one.
ROWS = [
    ("first point", "s", None, None),
    ("first point, beside restic", "x", 1.3, 1.3),
    ("point without changes", "s", 1, 1),
    ("point without changes: stored", "KiB", 64, 64),
    ("1 % of the pages changed: stored", "%", 9, 9),
    ("the same: sent to each holder", "%", 9, 9),
    ("the same with restic", "%", None, None),
    ("the same: pause", "s", None, None),
    ("the same: longest gap of a writer", "s", 0.5, 1.5),
    ("restore on a holder, until healthy", "s", 10, 10),
    ("restore, beside restic", "x", 1.5, 1.5),
    ("move: away", "s", 5, 5),
    ("while pages change: gap at a point", "s", None, None),
    ("while pages change: away at a move", "s", 5, 5),
]


def run(*words):
    """Returns the seconds that it took."""
    os.sync()
    began = time.monotonic()
    ended = subprocess.run(words, capture_output=True, text=True, env={**os.environ, "RESTIC_PASSWORD": "bench"})
    if ended.returncode != 0:
        sys.exit(f"{words} failed:\n{ended.stdout}{ended.stderr}")
    return time.monotonic() - began


def size(folder):
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def sent():
    """Bytes on the loopback interface, with headers."""
    return int(Path("/sys/class/net/lo/statistics/tx_bytes").read_text())


def docker(engine, *words):
    return subprocess.run(["docker", "-H", f"unix://{engine}", *words], capture_output=True, text=True).stdout.split()


def volume(fleet):
    session = fleet.show("session", "inspect", "db")
    engine = ENGINES[int(session["home"][1:]) - 1]
    return Path(docker(engine, "volume", "inspect", "-f", "{{.Mountpoint}}", session["volumes"]["data"])[0])


def longest_gap(folder, since):
    """Also checks that no tick was lost."""
    ticks = (folder / "ticks").read_text()
    assert ticks.startswith(since), "writes were lost"
    times = [float(tick) for tick in since.split()[-1:] + ticks[len(since) :].split()]
    return max(later - earlier for earlier, later in zip(times, times[1:]))


def change_pages(files):
    each = BYTES // len(files) // PAGE
    for page in random.Random(1).sample(range(each * len(files)), each * len(files) // 100):
        with open(files[page // each], "r+b") as file:
            os.pwrite(file.fileno(), os.urandom(PAGE), page % each * PAGE)


def measure(fleet, count, is_restic_first):
    longshore = lambda *words: run(LONGSHORE, "--data-dir", fleet.folder / "1", *words)
    restic = lambda *words: run("restic", "--no-cache", "--repo", fleet.folder / "restic", *words)
    both = lambda ours, theirs: (theirs(), ours())[::-1] if is_restic_first else (ours(), theirs())
    stored = lambda: size(fleet.folder / "2" / "points")
    longshore("op", "pull", IMAGE)
    options = "--name db --on p1 -v data:/data --restart-on-failure --health-cmd true --health-interval 500ms --session db"
    longshore("op", "run", *options.split(), IMAGE, "sh", "-c", f"{BUSY} {WRITER}")
    folder, seen = volume(fleet), {}
    files = [folder / f"file-{number}" for number in range(count)]
    for file in files:
        file.write_bytes(os.urandom(BYTES // count // PAGE * PAGE))
    restic("init")
    ours, theirs = both(lambda: longshore("point", "create", "db"), lambda: restic("backup", folder))
    seen["first point"], seen["first point, beside restic"] = ours, ours / theirs

    before = stored()
    seen["point without changes"] = longshore("point", "create", "db")
    seen["point without changes: stored"] = (stored() - before) / 1024
    change_pages(files)
    os.sync()
    before, repository, ticks = stored(), size(fleet.folder / "restic"), (folder / "ticks").read_text()
    wire = sent()
    longshore("point", "create", "db")
    seen["the same: sent to each holder"] = 100 * (sent() - wire) / 2 / BYTES
    seen["the same: longest gap of a writer"] = longest_gap(folder, ticks)
    seen["the same: pause"] = fleet.show("session", "inspect", "db")["newest"]["paused_ms"] / 1000
    seen["1 % of the pages changed: stored"] = 100 * (stored() - before) / BYTES
    restic("backup", folder)
    seen["the same with restic"] = 100 * (size(fleet.folder / "restic") - repository) / BYTES

    target = fleet.folder / "restored"
    copy = lambda: longshore("point", "restore", "db", "--as", "copy", "--on", "p2")
    ours, theirs = both(copy, lambda: restic("restore", "latest", "--target", target))
    seen["restore on a holder, until healthy"], seen["restore, beside restic"] = ours, ours / theirs
    shutil.rmtree(target)

    ticks = (folder / "ticks").read_text()
    longshore("session", "move", "db", "--to", "p3")
    run("diff", "-r", "-x", "ticks", folder, volume(fleet))
    assert (volume(fleet) / "ticks").read_text().startswith((folder / "ticks").read_text()), "writes were lost"
    seen["move: away"] = longest_gap(volume(fleet), ticks)

    folder = volume(fleet)
    (folder / "busy").write_text(f"{count} {BYTES // count // PAGE}\n")
    longshore("point", "create", "db")
    ticks = (folder / "ticks").read_text()
    longshore("point", "create", "db")
    seen["while pages change: gap at a point"] = longest_gap(folder, ticks)
    ticks = (folder / "ticks").read_text()
    longshore("session", "move", "db", "--to", "p2")
    seen["while pages change: away at a move"] = longest_gap(volume(fleet), ticks)
    return seen


def idle_cost():
    """By how much of a core, in percent, sessions with a schedule raise the use of the busiest node."""
    with running_fleet(LONGSHORE) as fleet:
        used = lambda: [sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{node.pid}/task").glob("*/schedstat")) for node in fleet.processes]

        def shares():
            # Until the groups rest and idle threads have ended.
            time.sleep(15)
            before = used()
            time.sleep(IDLE_SECONDS)
            return [(after - first) / 1e7 / IDLE_SECONDS for first, after in zip(before, used())]

        without = shares()
        for number in range(IDLE_SESSIONS):
            fleet.ask("session", "create", f"s{number}", "--points", "every=15m")
        assert len(fleet.show("session", "ls")) == IDLE_SESSIONS
        return max(more - less for less, more in zip(without, shares()))


def one_round(count, number):
    with running_fleet(LONGSHORE, ENGINES) as fleet:
        for node in (1, 2, 3):
            fleet.start(f"guard-{node}", LONGSHORE, "guard", "--data-dir", fleet.folder / str(node))
            until("a guard", (fleet.folder / str(node) / "guard.sock").exists)
        seen = measure(fleet, count, number % 2 == 1)
    for engine in ENGINES:
        docker(engine, "rm", "--force", *docker(engine, "ps", "-aq"))
        docker(engine, "volume", "prune", "--force")
    return seen


results, missed = defaultdict(list), []
for number in range(ROUNDS):
    for count in (1000, 1):
        print(f"round {number + 1} of {ROUNDS}, {count} files", file=sys.stderr, flush=True)
        for what, value in one_round(count, number).items():
            results[what, count].append(value)
print(f"{'medians':40} {'1,000 files':>14} {'one file':>14}")
for what, unit, *limits in ROWS:
    medians = [statistics.median(results[what, count]) for count in (1000, 1)]
    print(f"{what:40}", *(f"{median:10.2f} {unit:3}" for median in medians), f" asked: {limits}" if limits[0] else "")
    missed += [what] * any(limit and median > limit for median, limit in zip(medians, limits))
idle = idle_cost()
print(f"{IDLE_SESSIONS} sessions without containers: {idle:+.2f} % of a core per node; asked: 0.5")
missed += ["idle sessions"] * (idle > 0.5)
if missed:
    sys.exit(f"missed: {'; '.join(missed)}")
