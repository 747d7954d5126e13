"""A fleet with one node of an older release. LONGSHORE_UPGRADE_FROM names its program: see `scripts/build-release`."""

import os
import subprocess

from checks import eventually, same, says
from compose_project import Project
from mirror_hosts import MirrorHosts

HOSTS = 3
OLD_HOST = 3


class MixedHosts(MirrorHosts):
    """The older release founds the fleet. All hosts but one are then upgraded."""

    def form(self):
        self.newer, self.longshore = (self.longshore, os.environ["LONGSHORE_UPGRADE_FROM"])
        self.old_version = subprocess.check_output([self.longshore, "version"], text=True).split()[1]
        super().form()

    def upgrade_host(self, number):
        self.longshore = self.newer
        self.stop_node(number)
        self.guards[number].terminate()
        self.guards[number].wait()
        self.start_guard(number)
        self.start_node(number, "run")
        eventually(lambda: self.is_listening(number))
        self.until_all_are_alive()


KIND = MixedHosts


def set_up(hosts):
    for number in set(hosts.numbers) - {OLD_HOST}:
        hosts.upgrade_host(number)
    hosts.shop = Project(hosts, "shop", "postgres")
    hosts.shop.settings = {}
    hosts.shop.up(on=1)


def check_line_is_refused_with_the_name_of_the_old_node(hosts):
    shop = hosts.shop
    shop.settings = {"mirror": True}
    shop.write_file()
    containers = hosts.containers()
    with shop.losing_nothing():
        for asked in (1, OLD_HOST):
            ended = shop.attempt("up", on=asked)
            assert ended.returncode != 0, ended.stdout
            says(ended.stderr, "mirror", f"p{OLD_HOST} ({hosts.old_version})")
    same((hosts.containers(), [hosts.copies_on(number) for number in hosts.numbers]), (containers, [[]] * HOSTS))


def check_line_takes_effect_after_the_upgrade(hosts):
    shop = hosts.shop
    shop.settings = {"mirror": True}
    with shop.losing_nothing():
        hosts.upgrade_host(OLD_HOST)
        shop.up()
        shop.until_guarded()
        mirror = shop.mirror()
        hosts.lose(shop.home())
    same(shop.running_on(), {mirror})
