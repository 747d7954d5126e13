"""Orders while leaders die, and after the fleet was off."""

import time

from authority import Authority

from checks import eventually, same

NAMES = [f"site-{number}.example.com" for number in range(20)]
SHORT_LIFETIME_S = 60
RESTARTS = 50


def set_up(stage):
    stage.authority = Authority(stage, 86400)
    for number, name in enumerate(NAMES):
        stage.authority.point(name, number % 3 + 1)
    stage.authority.point("bad.example.com", stage.outside)
    stage.up("shop", {"web": stage.service(routes=[{"domain": name} for name in [*NAMES, "bad.example.com"]])})


def restart(stage, number):
    stage.kill_node(number)
    stage.start_node(number, "run")


def check_leader_is_killed_at_each_step(stage):
    authority = stage.authority
    authority.choose()
    for step in ("accounts in memory", "orders in the db", "POST /chalZ/", "POST /finalize-order/", "POST /certZ/"):
        before, deadline = authority.count(step) * (step != "accounts in memory"), time.monotonic() + 90
        while authority.count(step) == before:
            assert time.monotonic() < deadline, step
            time.sleep(0.002)
        # All, since there is no time to ask which one leads.
        for node in stage.nodes.values():
            node.kill()
        for number in stage.numbers:
            restart(stage, number)
    for name in NAMES:
        stage.serial(name)
    same(authority.totals(), {"accounts": 1, "certificates": 20})


def check_fifty_restarts_cause_no_storm_of_orders(stage):
    eventually(lambda: stage.names()["bad.example.com"]["error"])
    before = stage.authority.count("orders in the db")
    for _ in range(RESTARTS):
        restart(stage, stage.leader())
        stage.until_all_are_alive()
        # So the new leader has looked at all names.
        stage.type(f"ingress cert renew {NAMES[1]}")
    orders = stage.authority.count("orders in the db") - before - RESTARTS
    assert 0 <= orders <= 2, orders
    return f"{orders} more for the bad name"


def check_certificate_outlives_its_project(stage):
    old = stage.serial(NAMES[0])
    stage.type("down shop")
    stage.up("next", {"web": stage.service(domain=NAMES[0])})
    same(stage.serial(NAMES[0]), old)


def check_fleet_that_was_off_past_the_expiry_renews(stage):
    old, stage.authority.lifetime_s = stage.serial(NAMES[0]), SHORT_LIFETIME_S
    stage.authority.stop()
    stage.authority.start()
    stage.type(f"ingress cert renew {NAMES[0]}")
    short = stage.serial(NAMES[0], other_than=old)
    stage.cut_power()
    time.sleep(SHORT_LIFETIME_S)
    stage.reboot()
    renewed = stage.serial(NAMES[0], other_than=short)
    stage.serial(NAMES[0], other_than=renewed, limit_s=SHORT_LIFETIME_S)
