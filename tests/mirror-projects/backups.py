"""Backups of a mirrored project come from a frozen view, so its writers hardly wait. SCALE is pgbench's: 70 is about 1 GiB."""

import json
import os
import subprocess
import time

from checks import eventually, same
from compose_project import Project

HOSTS = 3
# They are too slow for this much data.
HAS_LOSSY_DISKS = False
SCALE = int(os.environ.get("SCALE", 70))
FILES = int(os.environ.get("FILES", 200_000))
PAUSE_MAX_MS = 200
# A database of its own, since the project's clients check all of theirs after each step.
IN_BENCH = ("env", "PGUSER=postgres", "PGDATABASE=bench")
# The load fills the image faster than it grows.
MIRROR = {"size": f"{4096 + 19 * SCALE}m"}
LONG_WORK_MAX_S = 1800


def set_up(hosts):
    shop = hosts.shop = Project(hosts, "shop", "postgres")
    # The checks take all backups themselves.
    shop.settings = {"mirror": MIRROR, "backup": False}
    shop.start(on=1)
    fill(shop)


def in_bench(shop, line):
    return shop.command(f"exec postgres {' '.join(IN_BENCH)} {line}")


def run_to_its_end(command):
    ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LONG_WORK_MAX_S)
    assert ended.returncode == 0, ended
    return ended.stdout


def fill(shop):
    run_to_its_end(in_bench(shop, "createdb bench"))
    run_to_its_end(in_bench(shop, f"pgbench --initialize --quiet --scale={SCALE}"))


def back_up(shop):
    """Returns the point, when it began, and what it has cost the project's clients."""
    shop.until_mirrored()
    with shop.writing():
        began = time.monotonic()
        point = json.loads(run_to_its_end(shop.command("backup --format json")))
        shop.until_written()
    assert "LONGSHORE_MEASURE" not in os.environ or point["paused_ms"] <= PAUSE_MAX_MS, point
    # Some writes of PostgreSQL's client include a checkpoint.
    longest_s = max(write.acknowledged - write.began for write in shop.writes(began) if write.client != "postgres")
    return point, began, f"paused for {point['paused_ms']} ms; the longest upload took {longest_s:.2f} s"


def restore(shop, point, backed_up):
    """The clients check their data, with `pg_amcheck` too."""
    run_to_its_end(shop.command(f"restore {point['id']} --yes"))
    lost = shop.lost()
    same([write for write in lost if write.acknowledged < backed_up], [])
    shop.require_loss_of(lost)


def sum_of(shop, column, table):
    query = f"SELECT sum({column}) FROM pgbench_{table}"
    return shop.hosts.run_in("shop", "postgres", *IN_BENCH, "psql", "-Atc", query).strip()


def check_busy_database_is_saved_at_one_moment(hosts):
    shop = hosts.shop
    with subprocess.Popen(in_bench(shop, "pgbench --client=4 --time=3600"), stderr=subprocess.DEVNULL) as load:
        try:
            eventually(lambda: sum_of(shop, "delta", "history"))
            point, began, result = back_up(shop)
        finally:
            load.kill()
    restore(shop, point, began)
    sums = {sum_of(shop, *it) for it in (("abalance", "accounts"), ("bbalance", "branches"), ("delta", "history"))}
    same(len(sums), 1)
    run_to_its_end(in_bench(shop, "pg_amcheck --install-missing --jobs=2"))
    return f"{point['bytes'] >> 20} MiB: {result}"


def check_many_files_need_no_long_pause(hosts):
    shop = hosts.shop
    script = f"busybox seq {FILES} | while read number; do echo $number >file-$number; done"
    hosts.run_in("shop", "app", "sh", "-c", f"mkdir /thumbnails/many; cd /thumbnails/many; {script}")
    results = []
    for _ in range(2):
        point, began, result = back_up(shop)
        results.append(result)
    hosts.run_in("shop", "app", "busybox", "rm", "-r", "/thumbnails/many")
    restore(shop, point, began)
    same(hosts.run_in("shop", "app", "sh", "-c", "busybox ls /thumbnails/many | busybox wc -l").strip(), str(FILES))
    return f"{FILES} new files: {results[0]}; unchanged: {results[1]}"
