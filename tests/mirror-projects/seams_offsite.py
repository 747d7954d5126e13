"""Backups of a busy mirrored project leave the fleet, and bring it back on new hosts."""

import contextlib
import re
import time

from checks import eventually, same, says
from compose_project import Project
from mirror_hosts import MirrorHosts
from object_store import ObjectStore
from target_hosts import TargetHosts

HOSTS = 3
HAS_LOSSY_DISKS = False


class MirrorAndTargetHosts(MirrorHosts, TargetHosts):
    def join(self, number):
        token = re.search(r"LSJ1\S*", self.type("token create")).group()
        self.start_node(number, "join", "--token", token, f"{self.addresses[0]}:7400")
        self.start_guard(number)

    @contextlib.contextmanager
    def only_the_first(self):
        numbers, self.numbers = self.numbers, self.numbers[:1]
        try:
            yield
        finally:
            self.numbers = numbers


KIND = MirrorAndTargetHosts


def set_up(hosts):
    hosts.shop = Project(hosts, "shop", "postgres")
    hosts.shop.settings = {"mirror": True}
    hosts.shop.start(on=2)


def back_up_under_load(shop):
    """Returns the time before which each acknowledged write must be in the newest backup."""
    with shop.writing():
        shop.until_guarded()
        began = time.monotonic()
        shop.type("backup")
        shop.until_written()
    return began


def require_writes_until(shop, moment):
    """Later checks do not ask for the writes after it."""
    lost = shop.lost()
    same([write for write in lost if write.acknowledged < moment], [])
    shop.require_loss_of(lost)


def require_a_working_mirror(hosts):
    shop = hosts.shop
    shop.until_guarded()
    eventually(lambda: sum(len(hosts.copies_on(number)) for number in hosts.numbers) == 2)
    eventually(lambda: "mirror" not in hosts.attempt_on(1, "health").stdout)
    mirror = shop.mirror()
    with shop.losing_nothing():
        hosts.lose(shop.home())
    same(shop.running_on(), {mirror})
    hosts.heal()


@contextlib.contextmanager
def lost_fleet(hosts, target):
    """Yields the words for `rebuild`, and the time of the last backup. The fleet's snapshot knows only an earlier image."""
    shop = hosts.shop
    with ObjectStore(hosts.registry.split(":")[0], hosts.folder) as hosts.store:
        key = hosts.add_target(target)
        shop.until_guarded()
        hosts.until_snapshot()
        shop.type("project move")
        moment = back_up_under_load(shop)
        hosts.type("target copy shop")
        hosts.lose_everything()
        yield f"{hosts.place(target)} --key-file {key} --confirmed-off", moment
        hosts.type(f"target rm {target} --yes")


def rebuild(hosts, words, moment):
    shop = hosts.shop
    ended = hosts.rebuild(words)
    assert ended.returncode == 0, ended.stdout
    says(ended.stdout, "shop is back")
    require_writes_until(shop, moment)
    eventually(lambda: len(shop.view("project generations")) == 1)


def check_fleet_is_rebuilt_on_three_hosts(hosts):
    with lost_fleet(hosts, "vault") as (words, moment):
        rebuild(hosts, words, moment)
        require_a_working_mirror(hosts)


def check_fleet_is_rebuilt_on_one_host_and_grows(hosts):
    shop = hosts.shop
    with lost_fleet(hosts, "cellar") as (words, moment):
        with hosts.only_the_first():
            rebuild(hosts, words, moment)
            view = shop.mirror_view()
            same((view["home"], view["mirror"], view["why"]), ("p1", None, "that takes effect with a second host"))
            same(hosts.copies_on(1), [])
        with shop.losing_nothing():
            for number in hosts.numbers[1:]:
                hosts.join(number)
            shop.until_guarded()
        require_a_working_mirror(hosts)


def check_exported_backup_is_imported_and_restored(hosts):
    shop = hosts.shop
    moment = back_up_under_load(shop)
    file = hosts.files / "shop.point"
    shop.type(f"point export shop {file}")
    shop.type("down --volumes --yes")
    eventually(lambda: not any(map(hosts.copies_on, hosts.numbers)))
    for point in shop.view("point ls shop"):
        shop.type(f"point pin --off {point['id']}")
        shop.type(f"point rm {point['id']}")
    shop.type(f"point import {file}")
    [point] = shop.view("point ls shop")
    shop.type(f"point restore {point['id']} --yes")
    require_writes_until(shop, moment)
    require_a_working_mirror(hosts)
