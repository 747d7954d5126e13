"""A fleet with one node of release 0.25.0.

LONGSHORE_UPGRADE_FROM names that program: see `scripts/build-release`. Without it, the program under test runs with the formats
of that release, which needs a build for tests.
"""

import os

from checks import eventually, same, says
from compose_project import Project
from mirror_hosts import MirrorHosts

HOSTS = 3
OLD_HOST = 3
OLD_VERSION = "0.25.0"


class MixedHosts(MirrorHosts):
    """The older release founds the fleet. All hosts but one are then upgraded."""

    def form(self):
        self.newer, self.longshore = self.longshore, os.environ.get("LONGSHORE_UPGRADE_FROM", self.longshore)
        self.settings["TEST_LONGSHORE_VERSION"] = OLD_VERSION
        super().form()
        del self.settings["TEST_LONGSHORE_VERSION"]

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
        says(shop.type("up", on=1, code=1), "cannot mirror shop", "0.30.0", f"upgrade p{OLD_HOST} ({OLD_VERSION})")
        says(shop.type("up", on=OLD_HOST, code=1), "mirror", "0.30.0", "upgrade")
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
