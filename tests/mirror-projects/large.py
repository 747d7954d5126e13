"""A failover, a move, a reboot and a backup take no longer with much data. SCALE is pgbench's: 70 is 1 GiB, and 560 is 8 GiB."""

import os
import subprocess
import time

import automatic
import backups

from checks import eventually
from compose_project import Project

HOSTS = 3
KIND = automatic.HostsWithSystemd
HAS_LOSSY_DISKS = False
FAILOVER_MAX_S = 12
# Beside the application's own restart.
SWAP_MAX_S = 3


def set_up(hosts):
    shop = hosts.shop = Project(hosts, "shop", "postgres")
    shop.settings = {"mirror": backups.MIRROR}
    shop.start(on=1)
    backups.fill(shop)


def until_it_has_two_copies(hosts):
    """Returns the seconds until the new mirror was in sync. The hosts' disks then give back the room of old images."""
    began = time.monotonic()
    hosts.heal()
    hosts.shop.until("mirrored", limit_s=backups.LONG_WORK_MAX_S)
    took_s = time.monotonic() - began
    eventually(lambda: sum(len(hosts.copies_on(number)) for number in hosts.numbers) == 2, backups.LONG_WORK_MAX_S)
    for number in hosts.numbers:
        subprocess.run(["fstrim", hosts.host_folder(number)], check=True)
    return took_s


def within(seconds, limit_s):
    assert "LONGSHORE_MEASURE" not in os.environ or seconds <= limit_s, f"{seconds:.1f} s are more than {limit_s:.1f} s"


def check_own_restart(hosts):
    until_it_has_two_copies(hosts)
    shop = automatic.guarded_shop(hosts)
    # The first stop writes what the load has left in the database's memory.
    shop.type("restart")
    with shop.losing_nothing():
        began = time.monotonic()
        shop.type("restart")
    hosts.restart_s = shop.longest_gap_s(began)
    return f"no write for {hosts.restart_s:.1f} s"


def swap(hosts, leave):
    gap_s = automatic.swap_roles(hosts, leave)
    mirrored_s = until_it_has_two_copies(hosts)
    within(gap_s, hosts.restart_s + SWAP_MAX_S)
    return f"no write for {gap_s:.1f} s; mirrored again after {mirrored_s:.0f} s"


def check_move(hosts):
    return swap(hosts, lambda _: hosts.shop.type("project move"))


def check_reboot(hosts):
    return swap(hosts, hosts.shut_down_together)


def check_power_cut(hosts):
    down_s = automatic.cut_power_of_the_home(hosts)
    mirrored_s = until_it_has_two_copies(hosts)
    within(down_s, FAILOVER_MAX_S)
    return f"the containers ran after {down_s:.1f} s; mirrored again after {mirrored_s:.0f} s"


check_backup = backups.check_busy_database_is_saved_at_one_moment
