"""What the owner of a mirrored project sees: commands, metrics, notifications and the dashboard. Needs $LONGSHORE_TEST_BROWSER.

With LONGSHORE_TEST_PICTURES, that folder gets a picture of each page.
"""

import json
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("dashboard", "browser")]

from desk import Desk, go_to, look
from playwright.sync_api import expect

from checks import eventually, same, says
from compose_project import MIRRORED_BY_COMMAND, Project
from http_stand_in import Reply, StandIn
from mirror_hosts import MirrorHosts

HOSTS = 3
AUTOMATIC = {"mirror": True}
# A problem must last a minute, and so does the pause between two messages.
MESSAGE_LIMIT_S = 180
LOSSLESS = "longshore project set shop --failover auto --max-loss 0s"


class WatchedHosts(Desk, MirrorHosts):
    # The hosts keep the names p1 to p3, and `limited` needs their network links.
    start = MirrorHosts.start
    link = MirrorHosts.link

    def browse(self, seat, action):
        """`action` gets the first page. A thread of its own, since it stays in that host's network."""

        def at_the_desk():
            with self.browser(), self.tab(Desk.link(self)) as page:
                action(page)

        self.seat = seat
        with ThreadPoolExecutor(1) as thread:
            thread.submit(at_the_desk).result()

    def metric(self, name, labels='project="shop"'):
        """Its values, by the nodes that have it."""
        series = re.compile(rf"^longshore_mirror_{name}{{{labels}}} (\S+)$", re.MULTILINE)
        found = {number: series.search(self.attempt_on(number, "metrics").stdout) for number in self.alive()}
        return {number: float(match.group(1)) for number, match in found.items() if match}

    def until_metrics(self, **expected):
        for name, value in expected.items():
            eventually(lambda name=name, value=value: list(self.metric(name).values()) == [value])


KIND = WatchedHosts


class Receiver(StandIn):
    """It gets the fleet's messages for the time of a block."""

    def __init__(self, hosts):
        super().__init__(hosts.registry.split(":")[0])
        self.hosts = hosts

    def answer(self, _request):
        return Reply(200)

    def __enter__(self):
        hosts = self.hosts
        command = [hosts.longshore, "--data-dir", hosts.folder / "1", "notify", "add", "owner"]
        hosts.run("sh", "-c", 'echo "$0" | "$@"', self.origin, *command)
        return self

    def __exit__(self, *_):
        self.hosts.type("notify rm owner")
        self.shutdown()
        self.server_close()

    def message(self, index):
        eventually(lambda: self.requests[index:], MESSAGE_LIMIT_S)
        return json.loads(self.requests[index].body)


def codes(notices):
    return {notice["code"] for notice in notices}


def set_up(hosts):
    hosts.shop = Project(hosts, "shop")
    hosts.shop.start(on=2)


def shop_with(hosts, settings):
    """Returns once the project is mirrored, and would fail over as its settings say."""
    shop = hosts.shop
    hosts.heal()
    hosts.until_idle("shop")
    if shop.settings != settings:
        shop.settings = dict(settings)
        shop.up()
    shop.until("mirrored")
    hosts.until_metrics(in_sync=1, failover_ready=int("failover" not in settings))
    hosts.sync_disks()
    return shop


def bystander(hosts):
    [number] = set(hosts.numbers) - {hosts.shop.home(), hosts.shop.mirror()}
    return number


def check_advice_turns_on_a_failover_without_a_loss(hosts):
    shop = shop_with(hosts, MIRRORED_BY_COMMAND)
    hosts.until_metrics(wanted=1, failover_wanted=0)
    says(shop.attempt(f"what-if dies p{shop.home()}").stdout, LOSSLESS)
    began = time.monotonic()
    said = shop.type(LOSSLESS.removeprefix("longshore "))
    took_s = time.monotonic() - began
    says(said, "automatic, to a mirror that is in sync\n", f"mirrored on p{shop.mirror()}")
    assert "not protected" not in said, said
    says(shop.type("ls shop"), f"shop starts on p{shop.mirror()} after", "loses no synced write")
    says(shop.up(), "is down until you act")
    return f"`project set` took {took_s:.1f} s"


def check_up_does_not_contradict_itself(hosts):
    shop = shop_with(hosts, MIRRORED_BY_COMMAND)
    shop.settings = dict(AUTOMATIC)
    said = shop.up()
    mirror = shop.mirror()
    says(said, "fails over to its mirror by itself", f"shop starts on p{mirror} after", f"shop: mirrored on p{mirror}")
    assert "would not fail over" not in said, said


def check_dead_mirror_gives_one_message(hosts):
    shop = shop_with(hosts, AUTOMATIC)
    mirror = shop.mirror()

    def see_the_remedy(page):
        card = page.locator(".project[data-key=shop]")
        expect(card).to_contain_text(re.compile(f"Not mirrored.*: p{mirror} is silent"))
        expect(card).not_to_contain_text("no synced write")
        look(page, "not-mirrored")
        go_to(page, "shop", "Overview")
        expect(page.locator(".notices")).to_contain_text(f"bring p{mirror} back")
        look(page, "not-mirrored-project")

    with Receiver(hosts) as receiver:
        third = bystander(hosts)
        hosts.lose(mirror)
        hosts.until_metrics(wanted=1, in_sync=0, failover_ready=0)
        hosts.browse(third, see_the_remedy)
        message = receiver.message(0)
        says(message["text"], "Problem: shop is not mirrored since", f"p{mirror} is silent")
        same(codes(message["begun"]), {"not-mirrored", "nodes-away"})
        hosts.heal()
        end = receiver.message(1)
        same((end["begun"], codes(end["ended"])), ([], {"not-mirrored", "nodes-away"}))
    return message["text"]


def check_power_cut_gives_one_message_and_shows_everywhere(hosts):
    shop = shop_with(hosts, AUTOMATIC)
    home, mirror, third = shop.home(), shop.mirror(), bystander(hosts)
    same(hosts.metric("catch_up_ratio"), {home: 1})
    same(hosts.metric("image_bytes"), dict.fromkeys((home, mirror), shop.mirror_view()["size_bytes"]))
    same(hosts.metric("image_cannot_grow"), {home: 0, mirror: 0})

    def watch_the_cut(page):
        card = page.locator(".project[data-key=shop]")
        expect(card).to_contain_text(f"Mirrored on p{mirror}")
        expect(card).to_contain_text(re.compile(f"If p{home} dies: back in about .*, loses no synced write"))
        look(page, "mirrored")
        go_to(page, "shop", "Backups")
        expect(page.locator("#protection")).to_contain_text("Automatic, to a mirror that is in sync")
        go_to(page, "shop", "Overview")
        expect(page.locator("#mirror dd")).to_contain_text(["Mirrored, since", f"p{home}", f"p{mirror}", "GiB on each host"])
        look(page, "mirrored-project")
        hosts.cut = time.monotonic()
        hosts.lose(home)
        expect(page.locator("#mirror dd")).to_contain_text(["Mirrored, since", f"p{mirror}", f"p{third}"])
        expect(page.locator(".safety")).to_contain_text(f"If p{mirror} dies: down until you act, loses no synced write")
        look(page, "mirrored-after-failover")

    with Receiver(hosts) as receiver:
        hosts.browse(third, watch_the_cut)
        message = receiver.message(0)
        news = f"shop has failed over from p{home} to p{mirror} at"
        says(message["text"], f"Event: {news}", "and has lost no synced write", f"not responding: p{home}")
        same(codes(message["begun"]), {"failed-over", "nodes-away"})
        same(shop.type("events").count(news), 1)
        same(hosts.metric("failovers_total", 'trigger="automatic"'), {mirror: 1, third: 0})
        hosts.until_metrics(in_sync=1, failover_wanted=1, failover_ready=0)
        eventually(lambda: shop.view("ls shop")["standby"] == f"p{third}")
        says(shop.type("project inspect"), f"on p{home}, for at most", f"the old image goes once p{home} responds")

        hosts.heal()
        end = receiver.message(1)
        same((end["begun"], codes(end["ended"])), ([], {"nodes-away"}))
    hosts.until_idle("shop")
    shop.type("point create shop")
    eventually(lambda: not hosts.copies_on(home))
    return f"the message came {receiver.requests[0].at - hosts.cut:.0f} s after the cut:\n{message['text']}"


def check_catch_up_has_a_bar(hosts):
    shop = shop_with(hosts, AUTOMATIC)
    shop.type("exec app busybox dd if=/dev/urandom of=/uploads/large bs=1M count=40 conv=fsync")

    def see_the_bar(page):
        line = page.locator(".project[data-key=shop] .mirror")
        one, other = set(hosts.numbers) - {shop.home()}
        with hosts.limited(one, 10), hosts.limited(other, 10):
            shop.type("project mirror --renew --yes")
            expect(line).to_contain_text(re.compile(r"Catching up, \d+ %"))
            expect(line.locator(".bar")).to_be_visible()
            expect(page.locator(".project[data-key=shop]")).to_contain_text("down until you act, loses up to")
            look(page, "catching-up")
            eventually(lambda: 0 < hosts.metric("catch_up_ratio").get(shop.home(), 0) < 1)
        expect(line).to_contain_text("Mirrored on")
        expect(line.locator(".bar")).to_have_count(0)

    hosts.browse(shop.home(), see_the_bar)


def check_button_of_the_incident_goes_to_the_mirror(hosts):
    shop = shop_with(hosts, MIRRORED_BY_COMMAND)
    home, mirror, third = shop.home(), shop.mirror(), bystander(hosts)
    shop.type("point create shop")
    shop.write_some()
    hosts.lose(home)

    def fail_over(page):
        question = page.locator("dialog")
        expect(page.locator(".project[data-key=shop]")).to_contain_text(f"p{mirror} has every write until")
        look(page, "mirrored-incident")
        go_to(page, "shop", "Backups")
        page.locator("#backups .row").first.get_by_role("button", name="Fail over").click()
        expect(question).to_contain_text(re.compile(f"All writes since .*This gives up its mirror on p{mirror}"))
        question.get_by_role("button", name="Cancel").click()

        page.locator("#incident").get_by_role("button", name="Fail over").click()
        expect(question).to_contain_text(f"The mirror on p{mirror} has every write until")
        expect(question).not_to_contain_text(re.compile("backup|discards"))
        look(page, "mirrored-failover")
        question.get_by_label(f"p{home} is off").check()
        question.get_by_role("button", name="Fail over").click()
        expect(page.locator("#result")).to_contain_text("The failover of shop has begun")

    hosts.browse(third, fail_over)
    eventually(lambda: hosts.metric("failovers_total", 'trigger="command"')[mirror] == 1)
    same(shop.running_on(), {mirror})
    shop.require_all_writes()

    shop_with(hosts, MIRRORED_BY_COMMAND).until_old_homes_have_reported()
    shop.type("project undo --yes")
    [undone] = [generation for generation in shop.view("project generations") if generation["undo"]]
    same(undone["lacks_since_at_ms"], undone["replaced_at_ms"])


def check_mirror_in_place_of_backups_is_protection(hosts):
    shop = shop_with(hosts, AUTOMATIC | {"backup": False})
    said = shop.type("status")
    assert "not protected" not in said, said
    hosts.lose(shop.mirror())
    eventually(lambda: "since its backups were turned off" in shop.attempt("status").stdout)
