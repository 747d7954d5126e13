"""Shutdowns at bad moments, and hosts that do not recover. Each is named within 15 s, with a command that works."""

import os
import random
import time

import scene
from aftermath import (
    BEYOND_THE_WAIT_S,
    NAMED_WITHIN_S,
    SET_ASIDE,
    SHORTEST,
    assert_one_writer,
    printed_command,
    read_and_accept,
    status,
    until_successor,
)
from scene import HOME

import faults
from checks import eventually, same, says
from hosts import seconds
from image_hosts import at_once

set_up = scene.set_up

OTHERS = (1, 2)
UNSTEADY_S = int(os.environ.get("LONGSHORE_NOISY_UNSTEADY_S", "600"))
# The unit allows the node's stop 60 s.
SHUTDOWN_LIMIT_S = 30
BALLAST = f"{scene.DATA}/ballast"


def until_named(hosts):
    """Host 3 is off. Returns the command that would bring the project up elsewhere."""
    command = eventually(lambda: printed_command(status(hosts), r"^project failover shop"), NAMED_WITHIN_S)
    says(status(hosts), f"p{HOME}")
    return command


def shut_down_and_return(hosts, seen, others_are_off=False):
    """Host 3 stays off for longer than the wait, and the project must wait for it."""
    shutdown_s = seconds(lambda: hosts.shut_down(HOME))
    assert shutdown_s < SHUTDOWN_LIMIT_S, shutdown_s
    if others_are_off:
        at_once(hosts.power_on, OTHERS)
    named_s = seconds(lambda: until_named(hosts))
    time.sleep(BEYOND_THE_WAIT_S)
    hosts.power_on(HOME)
    seen.until_calm()
    same([seen.lost(), hosts.home("shop")], [[], HOME])
    return f"off after {shutdown_s:.1f} s, named after {named_s:.1f} s"


def check_shutdown_while_the_others_are_off(hosts):
    scene.reset(hosts, SHORTEST)
    with scene.trial(hosts) as seen:
        hosts.lose(1)
        eventually(lambda: "would not fail over by itself" in hosts.attempt_on(HOME, "status").stdout, NAMED_WITHIN_S)
        time.sleep(NAMED_WITHIN_S)
        hosts.lose(2)
        eventually(lambda: "longshore recover plan" in hosts.attempt_on(HOME, "status").stdout, NAMED_WITHIN_S)
        return shut_down_and_return(hosts, seen, others_are_off=True)


def check_shutdown_that_ends_the_guard_first(hosts):
    scene.reset(hosts, SHORTEST)
    with scene.trial(hosts) as seen:
        hosts.guards[HOME].terminate()
        with faults.stopped_node(hosts, HOME):
            time.sleep(BEYOND_THE_WAIT_S)
        scene.repair(hosts)
        seen.until_calm()
        same([seen.lost(), len(seen.database.servers())], [[], 1])


def check_guard_that_stays_away(hosts):
    scene.reset(hosts, SHORTEST)
    hosts.guards[HOME].terminate()
    hosts.guards[HOME].wait()
    # A restart of the guard is no problem, so it is named after two minutes.
    named_s = seconds(lambda: eventually(lambda: "failover-unguarded" in scene.problems(hosts), 120 + NAMED_WITHIN_S))
    scene.repair(hosts)
    eventually(lambda: "failover-unguarded" not in scene.problems(hosts))
    return f"named after {named_s:.0f} s"


def check_shutdown_during_a_backup(hosts):
    scene.reset(hosts, SHORTEST)
    hosts.run_in("shop", "db", "dd", "if=/dev/urandom", f"of={BALLAST}", "bs=1M", "count=600")
    with scene.trial(hosts) as seen:
        backup = hosts.spawn("backup", hosts.longshore, "--data-dir", hosts.folder / "1", "point", "create", "shop")
        eventually(lambda: any(job["running"] for job in hosts.view("project inspect shop")["jobs"]))
        assert backup.poll() is None, "the backup has ended before the shutdown"
        result = shut_down_and_return(hosts, seen)
    hosts.run_in("shop", "db", "rm", BALLAST)
    hosts.type("point create shop")
    return result


def check_host_that_announces_a_reboot_and_never_returns(hosts):
    scene.reset(hosts, SHORTEST)
    with scene.trial(hosts) as seen:
        hosts.shut_down(HOME)
        off = time.time()
        command = until_named(hosts)
        named_s = time.time() - off
        time.sleep(max(0, off + BEYOND_THE_WAIT_S - time.time()))
        same(len(seen.database.servers()), 1)
        hosts.type(command)
        until_successor(seen)
    return f"after {named_s:.1f} s: longshore {command}"


def check_disk_that_stalls_for_longer_than_the_wait(hosts):
    scene.reset(hosts, SHORTEST)
    with scene.trial(hosts) as seen:
        with faults.stalled_disk(hosts, HOME):
            named_s = seconds(lambda: eventually(lambda: "disk-stalled" in scene.problems(hosts), NAMED_WITHIN_S))
            down_s = until_successor(seen).at - seen.began
            eventually(lambda: SET_ASIDE in scene.problems(hosts), NAMED_WITHIN_S)
        seen.until_calm()
        assert_one_writer(seen)
        lost = seen.lost()
    read_and_accept(hosts, lost)
    return f"named after {named_s:.1f} s, serves elsewhere after {down_s:.1f} s; {len(lost)} writes set aside and read"


def check_host_that_comes_and_goes(hosts):
    """It comes last, since it drains the host."""
    scene.reset(hosts, "--wait 90s")
    durations = random.Random(UNSTEADY_S)
    cuts = 0
    with scene.trial(hosts) as seen:
        while time.time() < seen.began + UNSTEADY_S:
            with faults.cut_off(hosts, HOME):
                time.sleep(durations.uniform(4, 20))
                eventually(lambda: f"p{HOME}" in str(hosts.view("health")["problems"]), 1)
            time.sleep(durations.uniform(3, 10))
            cuts += 1
        command = printed_command(status(hosts), r"^node drain")
        down_s = seen.database.down_s(seen.began, time.time())
        assert down_s <= seen.plain_database.down_s(seen.began, time.time()) + 5, f"down for {down_s:.1f} s"
        same(len(seen.database.servers()), 1)

        hosts.type(command)
        seen.until_calm()
        same(seen.lost(), [])
    assert hosts.home("shop") != HOME
    assert "host-unsteady" not in scene.problems(hosts)
    return f"{cuts} cuts, down for {down_s:.1f} s; then longshore {command}"
