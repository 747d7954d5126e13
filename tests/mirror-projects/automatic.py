"""A project with nothing but `mirror: true` returns by itself, and planned work swaps the roles. Nobody types a failover."""

import os
import random
import re
import signal
import time
from datetime import datetime

from checks import eventually, same, says
from compose_project import Project
from faults import cut_off, is_frozen, stalled, stopped_engine
from image_hosts import at_once
from mirror_hosts import MirrorHosts

HOSTS = 3
# Longer than the wait of a mirrored project, and than the start of its containers.
NO_FAILOVER_S = 15


class HostsWithSystemd(MirrorHosts):
    """Their `systemctl` only tells whether the host is shutting down."""

    def form(self):
        programs = self.folder / "bin"
        programs.mkdir()
        self.system_state = self.folder / "system-state"
        self.system_state.write_text("running")
        (programs / "systemctl").write_text(f"#!/bin/sh\ncat {self.system_state}\n")
        (programs / "systemctl").chmod(0o755)
        self.settings["PATH"] = f"{programs}:{os.environ['PATH']}"
        super().form()

    def shut_down_together(self, *numbers):
        self.system_state.write_text("stopping")
        at_once(self.shut_down, numbers)
        self.system_state.write_text("running")


KIND = HostsWithSystemd


def set_up(hosts):
    hosts.shop = Project(hosts, "shop", *hosts.databases)
    hosts.shop.settings = {"mirror": True}
    hosts.shop.start(on=2)


def guarded_shop(hosts):
    hosts.heal()
    hosts.shop.until_guarded()
    return hosts.shop


def last_start_s(shop):
    """By the wall clock."""
    return max(datetime.fromisoformat(started).timestamp() for started in shop.containers().values())


def cut_power_of_the_home(hosts):
    """Returns the seconds until all containers ran again."""
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    promise = f"If p{home} dies: shop starts on p{mirror} after .* and loses no synced write"
    with shop.losing_nothing():
        time.sleep(random.uniform(0, 2))
        # Asked last, since a mirror on a busy machine can fall behind for a moment.
        eventually(lambda: re.search(promise, shop.type("ls shop")))
        cut = time.time()
        hosts.lose(home)
    same(shop.running_on(), {mirror})
    return last_start_s(shop) - cut


def check_home_loses_power_and_the_project_returns_by_itself(hosts):
    down_s = cut_power_of_the_home(hosts)
    same(hosts.shop.set_aside(), [])
    return f"the containers ran {down_s:.1f} s after the cut; {len(hosts.shop.writes())} writes are kept"


def check_old_image_makes_room_for_the_new_mirror(hosts):
    shop = guarded_shop(hosts)
    eventually(lambda: sum(len(hosts.copies_on(number)) for number in hosts.numbers) == 2)
    same(shop.set_aside(), [])


def check_mirror_loses_power_and_commits_go_on(hosts):
    shop = guarded_shop(hosts)
    containers = shop.containers()
    with shop.losing_nothing():
        cut = time.monotonic()
        hosts.lose(shop.mirror())
        shop.until("not_mirrored")
    same(shop.containers(), containers)
    return f"the longest commit took {shop.longest_write_s(since=cut):.1f} s"


def check_home_that_is_cut_off_acknowledges_nothing_alone(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    with shop.losing_nothing():
        processes = [hosts.ask_engine(home, f"/containers/{it}/json")["State"]["Pid"] for it in shop.containers()]
        with cut_off(hosts, home):
            shop.unreachable = {home}
            eventually(lambda: mirror in shop.running_on())
            assert all(map(is_frozen, processes)), "the old containers still run"
        eventually(lambda: shop.running_on() == {mirror})
        shop.unreachable = set()
    shop.until_old_homes_have_reported()
    same(shop.set_aside(), [])


def check_project_waits_if_its_mirror_is_behind(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    with shop.losing_nothing():
        with stalled(*hosts.keepers(mirror)), stalled(shop.copy_on(mirror).server()):
            shop.until("not_mirrored")
            shop.until_written()
            hosts.lose(home)
        cut = time.monotonic()
        while time.monotonic() < cut + NO_FAILOVER_S:
            same(eventually(lambda: shop.view("project inspect"))["home"], f"p{home}")
            time.sleep(1)
        says(shop.attempt("status").stdout, f"p{mirror} has every write until", "longshore project failover shop")
        hosts.heal()
    same(shop.running_on(), {home})


def check_restart_of_the_node_causes_no_failover(hosts):
    shop = guarded_shop(hosts)
    home = shop.home()
    containers = shop.containers()
    with shop.losing_nothing():
        hosts.nodes[home].send_signal(signal.SIGTERM)
        hosts.nodes[home].wait()
        stopped = time.monotonic()
        while time.monotonic() < stopped + NO_FAILOVER_S:
            shop.until_written(on=home)
        hosts.start_node(home, "run")
        eventually(lambda: hosts.is_listening(home))
    same(guarded_shop(hosts).containers(), containers)


def check_home_boots_alone_after_an_orderly_end_of_the_fleet(hosts):
    shop = guarded_shop(hosts)
    home = shop.home()
    with shop.losing_nothing():
        hosts.shut_down_together(*hosts.numbers)
        hosts.bring_back(home)


def check_project_runs_on_while_the_other_hosts_die_one_by_one(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    containers = shop.containers()
    with shop.losing_nothing():
        for number in set(hosts.numbers) - {home, mirror}:
            hosts.lose(number)
        eventually(lambda: shop.copy_on(home).status()["record"]["mode"] == "manual")
        eventually(lambda: not shop.view("project inspect")["failover"]["guarded"])
        hosts.lose(mirror)
        cut = time.monotonic()
        while time.monotonic() < cut + NO_FAILOVER_S:
            shop.until_written(on=home)
    same(guarded_shop(hosts).containers(), containers)


def swap_roles(hosts, leave):
    """`leave` gets the home's number. Returns the longest time without a write."""
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    points = {point["id"] for point in shop.view("point ls shop")}
    with shop.losing_nothing():
        began = time.monotonic()
        shop.type(f"exec app busybox touch /thumbnails/unsynced-{began}")
        leave(home)
        eventually(lambda: shop.running_on() == {mirror})
    shop.type(f"exec app busybox ls /thumbnails/unsynced-{began}")
    # A move that copies its data leaves such a point.
    same([point for point in shop.view("point ls shop") if point["id"] not in points and point["reason"] == "move"], [])
    return shop.longest_gap_s(began)


def check_move_swaps_the_roles(hosts):
    gap_s = swap_roles(hosts, lambda _: hosts.shop.type("project move"))
    guarded_shop(hosts)
    eventually(lambda: sum(len(hosts.copies_on(number)) for number in hosts.numbers) == 2)
    return f"no write for {gap_s:.1f} s"


def check_drain_swaps_the_roles(hosts):
    home = guarded_shop(hosts).home()
    try:
        return f"no write for {swap_roles(hosts, lambda home: hosts.type(f'node drain p{home}')):.1f} s"
    finally:
        hosts.type(f"node undrain p{home}")


def check_shutdown_swaps_the_roles(hosts):
    return f"no write for {swap_roles(hosts, hosts.shut_down_together):.1f} s"


def check_project_without_backups_leaves_a_host_without_docker(hosts):
    shop = hosts.shop
    shop.settings["backup"] = False
    guarded_shop(hosts).up()
    home = guarded_shop(hosts).home()
    with shop.losing_nothing(), stopped_engine(hosts, home):
        eventually(lambda: shop.running_on() - {home})
    del shop.settings["backup"]
    guarded_shop(hosts).up()


def check_many_cuts(hosts):
    times = []
    for count in range(1, hosts.cuts + 1):
        times.append(cut_power_of_the_home(hosts))
        print(f"  cut {count}: back after {times[-1]:.1f} s with all {len(hosts.shop.writes())} writes", flush=True)
    same(guarded_shop(hosts).set_aside(), [])
    return f"{hosts.cuts} cuts; back after {min(times):.1f} to {max(times):.1f} s"
