"""Ages and schedules count the time in which the log's clock has stood still. One host is enough."""

import re
import time

from checks import eventually
from image_hosts import service

OUTAGE_S = 70


def check_outage_counts(hosts):
    web = service(image=hosts.publish("shop:1", "1").name, volumes=["data:/data"])
    for project in ("manual", "planned"):
        hosts.up(project, {"web": web})
    hosts.type("point create manual")
    hosts.type("project set planned --points every=1m")
    before = eventually(lambda: hosts.view("project inspect planned")["newest"])

    hosts.nodes[1].terminate()
    hosts.nodes[1].wait()
    time.sleep(OUTAGE_S)
    hosts.start_node(1, "run")

    [point] = eventually(lambda: hosts.view("point ls manual"))
    assert min(point["age_ms"], point["holders"][0]["verified_ago_ms"]) >= OUTAGE_S * 1000, point
    # By the log's clock, the next point is a minute away.
    eventually(lambda: ((hosts.view("project inspect planned") or {}).get("newest") or before)["id"] != before["id"], 35)
    plan = hosts.type("point restore manual --dry-run")
    assert re.search(r"up to [23] minutes", plan), plan
    [gap] = [it["what"] for it in hosts.view("status")["unprotected"] if it["session"] == "manual"]
    [(count, unit)] = re.findall(r"is (\d+) ?(\w+) old", gap)
    assert unit.startswith("m") or int(count) >= OUTAGE_S, gap
