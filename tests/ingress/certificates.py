"""Certificates from pebble, and the floating address, on three hosts."""

import time

from authority import EXTERNAL_KEY, Authority
from stage import ask, in_time

from checks import eventually, same, says

NAME = "shop.example.com"


def deploy(stage, *more):
    return stage.up("shop", {"web": stage.service(replicas=2, routes=[{"domain": NAME}, *more])})


def set_up(stage):
    stage.authority = Authority(stage, 86400)
    stage.authority.choose()
    stage.authority.point(NAME, 2)
    for number in stage.numbers:
        stage.docker(number, "pull", stage.image)


def check_fleet_orders_a_certificate_once(stage):
    began = time.monotonic()
    says(deploy(stage), f"https://{NAME}")
    stage.serial(NAME)
    took = time.monotonic() - began
    same(stage.authority.totals(), {"accounts": 1, "certificates": 1})
    says(stage.type(f"ingress check {NAME}"), "this fleet answers")
    return f"on all hosts {in_time(took, 10):.1f} s after the start of `up`"


def check_requests_of_one_client_reach_all_replicas(stage):
    for via in stage.numbers:
        connection = stage.connection(NAME, via)
        eventually(lambda connection=connection: len({ask(connection) for _ in range(4)}) == 2)


def check_wildcard_and_apex_are_issued_beside_bad_names(stage):
    stage.authority.point("elsewhere.example.com", stage.outside)
    deploy(
        stage,
        {"domain": "example.org", "tls": "dns"},
        *({"domain": it} for it in ("*.example.org", "elsewhere.example.com", "typo.example.com")),
    )
    stage.serial("example.org")
    stage.serial("any.example.org")
    says(eventually(lambda: stage.names()["typo.example.com"]["error"]), "does not resolve")
    says(eventually(lambda: stage.names()["elsewhere.example.com"]["error"]), "refused")
    says(stage.type("ingress check elsewhere.example.com", 1), "does not lead to this fleet")
    says(stage.type("ingress ls"), "Pebble", "typo.example.com: ")
    same(stage.authority.count("orders in the db"), 4)
    deploy(stage)


def check_host_whose_node_is_stopped_answers_the_challenge(stage):
    follower, old = 2 if stage.leader() == 3 else 3, stage.serial(NAME)
    stage.authority.point(NAME, follower)
    stage.kill_node(follower)
    stage.type(f"ingress cert renew {NAME}")
    stage.start_node(follower, "run")
    stage.serial(NAME, other_than=old)


def check_authority_that_is_down_limits_the_rate_and_then_has_lost_the_account(stage):
    old = stage.serial(NAME)
    stage.authority.stop()
    says(stage.type(f"ingress cert renew {NAME}", 1), "no new certificate")
    with stage.authority.limiting():
        says(stage.type(f"ingress cert renew {NAME}", 1), "asks to wait")
    assert stage.names()[NAME]["next_attempt_at_ms"] / 1000 > time.time() + 7000, stage.names()
    same(stage.serial(NAME), old)
    stage.authority.start()
    stage.type(f"ingress cert renew {NAME}")
    stage.serial(NAME, other_than=old)
    same(stage.authority.totals(), {"accounts": 1, "certificates": 1})


def check_authority_that_needs_an_external_account(stage):
    stage.authority.stop()
    stage.authority.start(externalAccountBindingRequired=True)
    (stage.folder / "account").write_text(f"fleet:{EXTERNAL_KEY}\r\n")
    stage.authority.choose("--eab-file account")
    stage.type(f"ingress cert renew {NAME}")


def check_floating_address_leaves_a_host_that_is_cut_off(stage):
    address, told = stage.float(), stage.programs / "address.last"
    [first] = eventually(stage.holders)
    stage.seen(f"https://{NAME}", via=address)
    stage.set_link(first, "down")
    began = time.monotonic()
    eventually(lambda: ask(stage.connection(NAME, address, 0.5))[0] == 200)
    moved = time.monotonic() - began
    eventually(lambda: told.read_text().split() == [f"p{it}={stage.address(it)}" for it in stage.numbers if it != first])
    stage.set_link(first, "up")
    began = time.monotonic()
    eventually(lambda: len(stage.holders()) == 1 and first not in stage.holders())
    alone = time.monotonic() - began
    stage.seen(f"https://{NAME}", via=address)
    return f"served again after {in_time(moved, 5):.1f} s; one holder {in_time(alone, 5):.1f} s after its return"
