"""Ages count the time of a dump, and the time in which the log's clock has stood still. One host is enough."""

import re
import time

from checks import eventually
from image_hosts import service

OUTAGE_S = 70
DUMP_S = 5


def check_point_with_a_dump_dates_from_the_beginning_of_the_dump(hosts):
    dump = f"busybox touch /began; busybox tar -C /data -c .; busybox sleep {DUMP_S}"
    db = service(image=hosts.publish("db:1", "1").name, volumes=["data:/data"])
    hosts.up("dumped", {"db": db | {"x-longshore": {"point": {"path": "/data", "tar": dump}}}})
    hosts.run_in("dumped", "db", "sh", "-c", "echo rows >/data/rows")

    asked_s = time.time()
    point = hosts.view("point create dumped")
    began_s = int(hosts.run_in("dumped", "db", "busybox", "stat", "-c", "%Y", "/began"))
    # `stat` rounds down.
    assert asked_s <= point["taken_at_ms"] / 1000 < began_s + 1, (asked_s, began_s, point)
    assert point["age_ms"] >= DUMP_S * 1000, point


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
