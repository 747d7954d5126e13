"""A mirrored project in a fleet with users: their roles, the audit log, and the rotation of keys."""

import json
import time

from seams import STALL_MAX_S

from checks import eventually, same, says
from compose_project import Project
from hosts import terminate

HOSTS = 3
DENIED = 3
# By the name of the user. No built-in role but `admin` has the permission `restore`.
READERS = ("auditor", "deployer", "developer", "operator", "viewer")
GRANTS = {role: f"--role {role}" for role in ("admin", "cache", *READERS)} | {
    "shopkeeper": "--role deployer --role restorer --project shop",
    "stranger": "--role deployer --role restorer --project blog",
}
ACTIONS = (
    "project mirror shop --check",
    "project mirror shop --renew --yes",
    "project mirror shop --trust --yes",
    "project failover shop --yes",
    "project move shop",
    "project set shop --failover manual",
)


def type_as(hosts, user, line, code=0):
    ended = hosts.run("env", f"LONGSHORE_TOKEN_FILE={hosts.files / user}.token", *hosts.shop.command(line), code=code)
    return ended.stdout + ended.stderr


def until_audited(hosts, user, words):
    eventually(lambda: words in hosts.type(f"audit ls --user {user} --project shop --limit 1000"), 30)


def set_up(hosts):
    hosts.type("access role set restorer --permission restore")
    for user, grant in GRANTS.items():
        hosts.type(f"access user add {user} {grant}")
        hosts.type(f"access token create {user} --out {hosts.files / user}.token")
    shop = hosts.shop = Project(hosts, "shop", "postgres")
    # A folder that is used in place needs the permission `host`.
    shop.services["app"]["volumes"] = ["uploads:/uploads", "/thumbnails"]
    shop.settings = {}
    shop.up(on=2)
    shop.write_some()


def set_the_line(hosts, settings, verb):
    shop = hosts.shop
    before = shop.mirror_view()["state"]
    shop.settings = settings
    shop.write_file()
    for user in ("cache", "stranger", *READERS):
        type_as(hosts, user, "up", DENIED)
    same(shop.mirror_view()["state"], before)
    with shop.losing_nothing():
        type_as(hosts, "shopkeeper", "up")
        shop.until("mirrored" if settings else "off")
    until_audited(hosts, "shopkeeper", f"mirror/{verb}")


def check_adding_the_line_needs_restore(hosts):
    set_the_line(hosts, {"mirror": True}, "add")


def check_all_who_may_read_see_the_mirror(hosts):
    """Reading is not limited to a user's own projects."""
    hosts.shop.until_guarded()
    for user in ("admin", "shopkeeper", "stranger", *READERS):
        same(json.loads(type_as(hosts, user, "project mirror shop --format json"))["state"], "mirrored")
    type_as(hosts, "cache", "project mirror shop", DENIED)


def check_actions_need_restore_in_that_project(hosts):
    shop = hosts.shop
    shop.until_guarded()
    before = shop.containers(), shop.copy_on(shop.home()).status()["record"]
    with shop.losing_nothing():
        for user in ("cache", "stranger", *READERS):
            for action in ACTIONS:
                type_as(hosts, user, action, DENIED)
    same((shop.containers(), shop.copy_on(shop.home()).status()["record"]), before)
    until_audited(hosts, "stranger", "PERMISSION_DENIED")


def check_permitted_actions_are_audited(hosts):
    shop = hosts.shop
    with shop.losing_nothing():
        for user in ("admin", "shopkeeper"):
            shop.until_guarded()
            says(type_as(hosts, user, "project mirror shop --trust --yes", code=1), "not in doubt")
            type_as(hosts, user, "project mirror shop --check")
            type_as(hosts, user, "project mirror shop --renew --yes")
            until_audited(hosts, user, "mirror/check")
            until_audited(hosts, user, "mirror/renew")
        shop.until_guarded()
        mirror = shop.mirror()
        type_as(hosts, "shopkeeper", "project failover shop --yes")
    same(shop.running_on(), {mirror})
    until_audited(hosts, "shopkeeper", "failover")


def check_deployer_updates_the_mirrored_project(hosts):
    shop = hosts.shop
    shop.until_guarded()
    shop.services["app"]["environment"] = {"VERSION": "2"}
    shop.services["app"]["volumes"].append("new:/new")
    shop.write_file()
    with shop.losing_nothing():
        for user in ("deployer", "operator"):
            type_as(hosts, user, "up")
            shop.until_guarded()
    says(type_as(hosts, "deployer", "exec app busybox grep /new /proc/mounts"), "/dev/loop")


def check_rotation_stalls_no_writer_and_the_links_can_be_opened_anew(hosts):
    shop = hosts.shop
    shop.until_guarded()
    containers = shop.containers()
    began = time.monotonic()
    with shop.losing_nothing():
        for _ in range(3):
            hosts.type("rotate --yes")
            shop.until_written()
        same(shop.mirror_view()["state"], "mirrored")
        stall_s = shop.longest_write_s(since=began)
        # A new proxy has only the new certificate.
        for number in (shop.home(), shop.mirror()):
            terminate(hosts.proxies(number), "a proxy")
            shop.until_written()
            shop.until_guarded()
    same(shop.containers(), containers)
    assert stall_s <= STALL_MAX_S, stall_s
    return f"the longest commit took {stall_s:.1f} s"


def check_mirror_that_was_off_during_a_rotation_catches_up(hosts):
    shop = hosts.shop
    shop.until_guarded()
    containers, mirror = shop.containers(), shop.mirror()
    with shop.losing_nothing():
        hosts.lose(mirror)
        eventually(lambda: "failed" in hosts.type("node ls"))
        hosts.type("rotate --yes --without-absent")
        hosts.heal()
        shop.until_guarded()
    same((shop.containers(), shop.mirror()), (containers, mirror))


def check_project_fails_over_by_itself(hosts):
    shop = hosts.shop
    hosts.heal()
    shop.until_guarded()
    mirror = shop.mirror()
    with shop.losing_nothing():
        hosts.lose(shop.home())
    same(shop.running_on(), {mirror})


def check_removing_the_line_needs_restore(hosts):
    hosts.heal()
    hosts.shop.until_guarded()
    set_the_line(hosts, {}, "remove")
