"""A project loses a host in the middle of writing, and keeps every acknowledged write. Also runs on two hosts."""

import time

from checks import eventually, same, says
from compose_project import Project, commands_in

HOSTS = 3


def set_up(hosts):
    hosts.shop = Project(hosts, "shop", "postgres")


def check_project_is_mirrored_after_up(hosts):
    """Of two hosts, only the first has a vote."""
    shop = hosts.shop
    began = time.monotonic()
    shop.start(on=2)
    took_s = time.monotonic() - began
    says(hosts.type("status"), f"mirrored on p{shop.mirror()}")
    return f"{took_s:.1f} s, with the pull and a new database"


def check_home_loses_power_and_the_mirror_has_every_row(hosts):
    shop = hosts.shop
    mirror = shop.mirror()
    with shop.losing_nothing():
        hosts.lose(shop.home())
        shop.fail_over()
    same(shop.running_on(), {mirror})
    return f"`project failover` took {shop.failover_s:.1f} s; {len(shop.writes())} writes are kept"


def check_old_home_returns_without_writes_of_its_own(hosts):
    shop = hosts.shop
    home = shop.home()
    with shop.losing_nothing():
        hosts.heal()
        shop.until_old_homes_have_reported()
    shop.until_mirrored()
    same(shop.set_aside(), [])
    same(shop.running_on(), {home})
    assert "without its writes" not in hosts.type("status")


def check_mirror_loses_power_and_commits_go_on(hosts):
    shop = hosts.shop
    hosts.heal()
    shop.until_mirrored()
    mirror = shop.mirror()
    containers = hosts.running(shop.home(), "shop", "postgres")
    with shop.losing_nothing():
        cut = time.monotonic()
        hosts.lose(mirror)
        shop.until_written(20)
        stall_s = shop.longest_write_s(since=cut)
        says(shop.until("not_mirrored")["summary"], f"p{mirror}")
        hosts.heal()
        began = time.monotonic()
        shop.until_mirrored()
        catch_up_s = time.monotonic() - began
    same(hosts.running(shop.home(), "shop", "postgres"), containers)
    return f"the longest commit took {stall_s:.1f} s; mirrored again {catch_up_s:.1f} s after the host's return"


def check_project_fails_over_back(hosts):
    shop = hosts.shop
    hosts.heal()
    shop.until_mirrored()
    home = shop.home()
    if len(hosts.numbers) == 2:
        return survive_without_the_voter(hosts, shop)

    # The old home is the only host that the mirror can go to.
    if (other := shop.mirror()) != 2:
        hosts.type(f"node drain p{other}")
        eventually(lambda: shop.mirror_view()["mirror"] == "p2")
        hosts.type(f"node undrain p{other}")
        shop.until_mirrored()
    with shop.losing_nothing():
        hosts.lose(home)
        shop.fail_over()
    same(shop.running_on(), {2})
    return f"`project failover` took {shop.failover_s:.1f} s"


def survive_without_the_voter(hosts, shop):
    def hint():
        status = hosts.attempt_on(2, "status")
        return [command for command in commands_in(status.stdout + status.stderr) if command.startswith("recover apply")]

    with shop.losing_nothing():
        hosts.lose(1)
        command = eventually(hint)[0]
        began = time.monotonic()
        shop.type(f"{command} --yes")
        took_s = time.monotonic() - began
    same(shop.running_on(), {2})
    return f"`{command}` took {took_s:.1f} s"
