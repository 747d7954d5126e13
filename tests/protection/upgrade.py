"""An upgraded fleet changes nothing by itself, and names the command for default backups.

The fleet begins with a release before 0.29.0. LONGSHORE_UPGRADE_TO names the binary of this one.
"""

import os

from new_fleet import last_line

from checks import eventually, same, says

DISK_GIB = 0
COMMAND = "project defaults --backups on"


def check_upgraded_fleet_waits_for_one_command(hosts):
    hosts.publish("app:1", "1")
    hosts.deploy("shop", options="--on p3")
    hosts.deploy("ended", options="--on p1")
    hosts.type("node drain p3", 5)
    hosts.type("project set ended --points every=1h")
    eventually(lambda: hosts.session("ended")["points"])
    hosts.type("project set ended --no-points")
    newer = os.environ["LONGSHORE_UPGRADE_TO"]
    words = ["--data-dir", hosts.folder / "1", "up", "-f", hosts.write_file("later", {"backup": True})]
    says(hosts.run(newer, *words, code=1).stderr, "needs release 0.29.0")

    formats = hosts.view("status")["formats"]
    hosts.upgrade(newer)
    eventually(lambda: hosts.view("status")["formats"] != formats)
    hosts.deploy("site", mounts=[], command=["sleep", "999"], init=True, deploy={"update_config": {"monitor": "5s"}})
    printed = hosts.deploy("shop")
    says(printed, f"`longshore {COMMAND}`")
    says(last_line(printed), "no other host has a backup of volume shop_data")
    says(hosts.type("status"), f"`longshore {COMMAND}`")
    says(hosts.type("health"), "one-copy")
    same(hosts.session("shop")["schedule"], None)

    # Leaders have looked at their projects many times during the first of these deploys.
    same((hosts.home("shop"), hosts.session("shop")["jobs"]), (3, []))
    hosts.type("node drain p3 --deadline 90s")
    assert hosts.home("shop") != 3

    hosts.type(COMMAND)
    same(eventually(lambda: hosts.session("shop")["schedule"])["every_ms"], 600_000)
    same(hosts.session("ended")["schedule"], None)
    same(hosts.problems().get("one-copy"), None)
