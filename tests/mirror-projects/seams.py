"""Hosts with copies of a mirrored project leave the fleet, are removed, or are lost with its majority."""

import re
import shutil
import time

from checks import eventually, same, says
from compose_project import Project, commands_in, number_of
from image_hosts import service
from mirror_hosts import MirrorHosts

HOSTS = 3
# The guide's promise.
STALL_MAX_S = 3
# A home dials its mirror several times in a second.
REDIALS_S = 5
# The fleet looks for the leftovers of removed hosts every 10 s.
FORGETS_WITHIN_S = 25


class ReplacedHosts(MirrorHosts):
    def heal(self):
        """Replaces each host whose node has ended with an empty one."""
        for number in set(self.numbers) - set(self.alive()):
            self.replace(number)
        self.until_all_are_alive()
        eventually(lambda: (self.view("ring show") or {}).get("settled"))

    def replace(self, number):
        if self.has_power(number):
            self.lose(number)
        if self.is_member(number):
            self.type(f"node rm p{number} --force --yes")
        self.start_engine(number)
        folder = self.host_folder(number) / "node"
        shutil.rmtree(folder)
        folder.mkdir(0o700)
        if containers := self.docker(number, "ps", "--all", "--quiet").split():
            self.docker(number, "rm", "--force", *containers)
        token = re.search(r"LSJ1\S*", self.type("token create")).group()
        self.start_node(number, "join", "--token", token, f"{self.addresses[self.alive()[0] - 1]}:7400")
        self.start_guard(number)
        eventually(lambda: self.is_listening(number) and self.is_member(number))

    def state_of(self, number):
        nodes = eventually(lambda: self.view("node ls"))["nodes"]
        return next((node["state"] for node in nodes if node["name"] == f"p{number}" and node["state"] != "left"), None)

    def is_member(self, number):
        return self.state_of(number) is not None

    def leave(self, number, *options):
        ended = self.attempt_on(number, "leave", *options)
        assert ended.returncode == 0, ended.stderr
        self.nodes[number].wait()
        return ended.stdout + ended.stderr

    def remove_dead(self, number):
        eventually(lambda: self.state_of(number) == "failed")
        return self.type(f"node rm p{number}")


KIND = ReplacedHosts


def set_up(hosts):
    hosts.shop = Project(hosts, "shop", "postgres")
    hosts.shop.settings = {"mirror": True}
    hosts.shop.start(on=2)


def guarded_shop(hosts):
    hosts.heal()
    shop = hosts.shop
    shop.unreachable.clear()
    shop.type("project set --failover auto --max-loss 0s")
    shop.until_guarded()
    shop.type("backup")
    return shop


def generations_on(shop, number):
    return [it for it in eventually(lambda: shop.view("project generations")) if it["node"] == f"p{number}"]


def require_no_process(hosts, number):
    eventually(lambda: not hosts.keepers(number))
    same([path for path in hosts.mounts_of_images() if f"/host-{number}/" in path], [])


def require_no_copy(hosts, number):
    same(hosts.copies_on(number), [])
    require_no_process(hosts, number)


def until_mirrored_without(shop, number):
    eventually(lambda: shop.mirror_view()["mirror"] != f"p{number}")
    shop.until("mirrored")
    eventually(lambda: not generations_on(shop, number))


def follow_the_failover_in(shop, text):
    [command, *_] = [command for command in commands_in(text) if command.startswith("project failover")]
    shop.type(f"{command} --yes")


def check_mirrors_leave_until_one_host_is_left(hosts):
    shop = guarded_shop(hosts)
    containers = shop.containers()
    began = time.monotonic()
    with shop.losing_nothing():
        first = shop.mirror()
        says(hosts.leave(first), f"shop loses its mirror on p{first}, and has none until another host has caught up")
        require_no_copy(hosts, first)
        until_mirrored_without(shop, first)

        second = shop.mirror()
        says(hosts.leave(second), f"shop loses its mirror on p{second}, and the fleet has no other host")
        require_no_copy(hosts, second)
        view = shop.mirror_view()
        same((view["mirror"], view["why"]), (None, "the fleet has no second host"))
    stall_s = shop.longest_write_s(since=began)
    same(guarded_shop(hosts).containers(), containers)
    assert stall_s <= STALL_MAX_S, stall_s
    return f"the longest commit took {stall_s:.1f} s"


def check_home_leaves_after_the_move_that_it_is_told(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    with shop.losing_nothing():
        refused = hosts.attempt_on(home, "leave")
        same(refused.returncode, 1)
        says(refused.stderr, f"takes it to its mirror on p{mirror} without a loss")
        shop.type(commands_in(refused.stderr)[0])
        hosts.leave(home)
        require_no_copy(hosts, home)
        until_mirrored_without(shop, home)
    same(shop.running_on(), {mirror})


def check_home_leaves_by_force(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    with shop.losing_nothing():
        hosts.leave(home, "--force")
        require_no_copy(hosts, home)
        until_mirrored_without(shop, home)
    same(shop.running_on(), {mirror})


def check_host_with_a_retained_image_leaves_and_keeps_its_file(hosts):
    shop = guarded_shop(hosts)
    home = shop.home()
    retained = shop.copy_on(home).image
    shop.type("point restore --yes")
    shop.until_guarded()
    with shop.losing_nothing():
        shop.type("project move")
        says(hosts.leave(home), "shop can no longer return to generation", f"which is on p{home}")
        same([copy.image for copy in hosts.copies_on(home)], [retained])
        require_no_process(hosts, home)
        until_mirrored_without(shop, home)


def check_mirror_of_a_damaged_home_does_not_leave(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    shop.write_some()
    shop.type("project set --failover manual")
    shop.copy_on(home).image.unlink()
    hint = shop.until("home_in_doubt")["hint"]
    refused = hosts.attempt_on(mirror, "leave")
    same(refused.returncode, 1)
    says(refused.stderr, "only good copy")
    follow_the_failover_in(shop, hint)
    shop.require_all_writes()


def check_dead_mirrors_are_removed_until_one_host_is_left(hosts):
    shop = guarded_shop(hosts)
    containers = shop.containers()
    with shop.losing_nothing():
        first = shop.mirror()
        hosts.lose(first)
        says(hosts.remove_dead(first), f"shop loses its mirror on p{first}")
        until_mirrored_without(shop, first)

        # Of two hosts, either may have the vote.
        hosts.lose(second := shop.mirror())
        eventually(lambda: hosts.state_of(second) == "failed")
        hosts.type("recover apply --yes")
        eventually(lambda: shop.mirror_view()["mirror"] is None)
    same(guarded_shop(hosts).containers(), containers)


def check_dead_home_is_removed_after_the_failover(hosts):
    """It can never tell whether it has gone on alone."""
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    with shop.losing_nothing():
        hosts.lose(home)
        eventually(lambda: shop.running_on() == {mirror})
        says(hosts.remove_dead(home), "shop can no longer return to generation")
        until_mirrored_without(shop, home)
    same(shop.set_aside(), [])


def check_dead_home_is_removed_by_force_before_the_failover(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    shop.type("project set --failover manual")
    shop.until("mirrored")
    with shop.losing_nothing():
        hosts.lose(home)
        eventually(lambda: hosts.state_of(home) == "failed")
        says(hosts.type(f"node rm p{home}", code=1), f"its mirror on p{mirror} can take over")
        follow_the_failover_in(shop, hosts.type(f"node rm p{home} --force --yes"))
        until_mirrored_without(shop, home)
    same((shop.running_on(), shop.set_aside()), ({mirror}, []))


def lose_the_majority(hosts, survivor):
    shop = hosts.shop
    fails_over = survivor != shop.home()
    newest = shop.view("project inspect")["newest"]["id"]
    with shop.losing_nothing():
        hosts.lose_together(*set(hosts.numbers) - {survivor})
        eventually(lambda: hosts.attempt_on(survivor, "recover", "plan").returncode == 0)
        hosts.type("recover apply --failover --yes")
        # A backup follows a failover, and its pause would refuse the `docker exec` that checks the rows.
        if fails_over:
            eventually(lambda: hosts.until_idle("shop")["newest"]["id"] != newest)
    same(shop.running_on(), {survivor})
    eventually(lambda: shop.mirror_view()["mirror"] is None)
    eventually(lambda: {number_of(it["node"]) for it in shop.view("project generations")} == {survivor})
    with shop.losing_nothing():
        guarded_shop(hosts)


def check_mirror_survives_the_majority(hosts):
    lose_the_majority(hosts, guarded_shop(hosts).mirror())


def check_home_survives_the_majority(hosts):
    lose_the_majority(hosts, guarded_shop(hosts).home())


def check_removed_home_cannot_reach_its_mirror(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    shop.type("project set --failover manual")
    shop.until("mirrored")
    shop.write_some()
    copy = shop.copy_on(mirror)
    shop.unreachable = {home}
    # A node that learns of its removal ends its proxy. That of a stopped node keeps dialling.
    hosts.stop_node(home)
    eventually(lambda: copy.status()["progress"]["state"] == "following")
    shop.type(f"node rm p{home} --force --yes")
    eventually(lambda: copy.status()["progress"]["state"] != "following")
    whole_until_ms = copy.status()["whole_until_ms"]
    assert hosts.proxies(home) and hosts.keepers(home)
    time.sleep(REDIALS_S)
    same(copy.status()["whole_until_ms"], whole_until_ms)
    hosts.lose(home)
    follow_the_failover_in(shop, shop.until("home_silent")["hint"])
    shop.require_all_writes()


def check_up_says_when_services_without_data_wait_for_a_removal(hosts):
    shop = guarded_shop(hosts)
    shop.settings["failover"] = {"without_data": "manual"}
    shop.services["worker"] = service(image=hosts.shell_image)
    says(said := shop.up(), "do not follow a failover to the mirror")
    shop.until_guarded()
    home, mirror = shop.home(), shop.mirror()
    removal = f"longshore node rm p{home}"
    says(said + shop.attempt(f"what-if dies p{home}").stdout, "has services without data that wait", removal)

    hosts.lose(home)
    eventually(lambda: shop.running_on() == {mirror})
    eventually(lambda: removal in hosts.attempt_on(mirror, "status").stdout)
    hosts.remove_dead(home)
    eventually(lambda: shop.attempt("exec worker busybox true").returncode == 0)

    del shop.settings["failover"]
    says(shop.up(), "can run twice")
    assert "without_data" not in shop.up()
    del shop.services["worker"]
    shop.type("down")
    shop.up()


def check_mirror_of_a_removed_home_outlasts_a_failover_to_a_backup(hosts):
    shop = guarded_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    image = shop.copy_on(mirror).image
    shop.type("project set --failover manual")
    point = shop.view("project inspect")["newest"]["id"]
    shop.write_some()
    hosts.lose(home)
    shop.fail_over(f"--point {point}")
    hosts.remove_dead(home)
    time.sleep(FORGETS_WITHIN_S)
    says(hosts.attempt_on(mirror, "status").stdout, f"the old mirror on p{mirror}", f"mirrors/{image.parent.name}/image")
    assert image.exists()
