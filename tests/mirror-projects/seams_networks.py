"""Projects that call each other by name stay together when one of them goes to its mirror."""

import contextlib
import time

from automatic import HostsWithSystemd

from checks import eventually, same, says
from compose_project import Project, number_of

HOSTS = 3
KIND = HostsWithSystemd
SERVER = ["sh", "-c", "trap exit TERM; busybox httpd -h /; sleep 99999 & wait"]


class Neighbour(Project):
    """Its service answers on the network `edge`, under the project's name."""

    def __init__(self, hosts, name, settings, has_data=True):
        super().__init__(hosts, name)
        self.settings = settings
        app = self.services["app"]
        del app["network_mode"]
        app |= {"command": SERVER, "networks": {"edge": {"aliases": [name]}}}
        app["volumes"] = ["uploads:/uploads"] if has_data else []
        self.clients = self.clients[:1] if has_data else []

    def content(self):
        return super().content() | {"networks": {"edge": {"external": True}}}

    def can_call(self, other):
        return self.attempt(f"exec app busybox timeout 2 busybox wget -qO- http://{other.name}/version").stdout == "1\n"


def set_up(hosts):
    for number in hosts.numbers:
        hosts.docker(number, "network", "create", "edge")
    hosts.shop = Neighbour(hosts, "shop", {"mirror": True})
    hosts.shop.start(on=2)
    hosts.front = Neighbour(hosts, "front", {}, has_data=False)
    hosts.front.up()
    hosts.blog = Neighbour(hosts, "blog", {})


def until_together(number, *projects):
    eventually(lambda: all(project.running_on() == {number} for project in projects), 150)
    for project in projects:
        for other in projects:
            eventually(lambda project=project, other=other: project.can_call(other))


@contextlib.contextmanager
def going_to_the_mirror(hosts, *others):
    """Yields the home of all. They must then meet on the host of the mirror of `shop`, with every write."""
    shop = hosts.shop
    hosts.heal()
    mirrored = [project for project in (shop, *others) if project.settings.get("mirror")]
    for project in mirrored:
        project.until_guarded()
    eventually(lambda: len({project.mirror_view()["mirror"] for project in mirrored}) == 1)
    for project in mirrored:
        project.until_guarded()
    home, mirror = shop.home(), shop.mirror()
    until_together(home, shop, *others)
    with contextlib.ExitStack() as stack:
        for project in (shop, *others):
            stack.enter_context(project.losing_nothing())
        yield home
        until_together(mirror, shop, *others)


def cut_power(hosts, *others):
    """Compares with the forecast."""
    projects = {project.name: project for project in (hosts.shop, *others)}
    with going_to_the_mirror(hosts, *others) as home:
        mirror = hosts.shop.mirror()
        [forecast] = hosts.view(f"what-if dies p{home}")["forecasts"]
        told = {it["name"]: it for it in forecast["projects"]}
        for name in projects:
            same((name, told[name]["comeback"], told[name]["hosts"]), (name, "by_itself", [f"p{mirror}"]))
            says(hosts.type(f"ls {name}"), f"If p{home} dies: {name} starts on p{mirror} after")
        # One without data cannot be back before `shop`.
        assert all(told[name]["down_ms"][0] >= told["shop"]["down_ms"][0] for name in projects), told
        cut = time.monotonic()
        hosts.lose(home)
        back = {}

        def are_back():
            for name in projects.keys() - back.keys():
                if mirror in projects[name].running_on():
                    back[name] = time.monotonic() - cut
            return len(back) == len(projects)

        eventually(are_back)
    ranges = {name: [ms // 1000 for ms in told[name]["down_ms"]] for name in back}
    return "; ".join(f"{name} was back after {back[name]:.0f} s, foretold {ranges[name]}" for name in back)


def drain(hosts, *others):
    with going_to_the_mirror(hosts, *others) as home:
        [forecast] = hosts.view(f"what-if drain p{home}")["forecasts"]
        same({number_of(host) for it in forecast["projects"] for host in it["hosts"]}, {hosts.shop.mirror()})
        try:
            hosts.type(f"node drain p{home}")
        finally:
            hosts.type(f"node undrain p{home}")


def check_project_without_data_follows_a_failover(hosts):
    return cut_power(hosts, hosts.front)


def check_project_without_data_follows_a_move_and_a_drain(hosts):
    with going_to_the_mirror(hosts, hosts.front):
        hosts.shop.type("project move")
    drain(hosts, hosts.front)


def check_up_names_a_neighbour_whose_data_has_no_mirror(hosts):
    hosts.heal()
    hosts.shop.until_guarded()
    warning = "a failover to the mirror would bring back shop without the data of blog"
    says(hosts.blog.up(), "blog shares a network with shop", warning)
    hosts.blog.write_some()
    says(hosts.shop.up(), "shop shares a network with blog", warning)


def check_data_without_a_mirror_goes_along_in_moves_and_drains(hosts):
    """Of the two other hosts, each is the mirror at some time."""
    others = hosts.front, hosts.blog
    for project in (hosts.blog, hosts.shop):
        with going_to_the_mirror(hosts, *others):
            project.type("project move")
        drain(hosts, *others)


def check_reboot_does_not_part_them(hosts):
    shop, blog = hosts.shop, hosts.blog
    shop.until_guarded()
    home = shop.home()
    with shop.losing_nothing(), blog.losing_nothing():
        hosts.shut_down_together(home)
        hosts.heal()
        until_together(home, shop, blog, hosts.front)


def check_mirrors_meet_when_a_project_joins_the_network(hosts):
    """It has had its mirror on the third host."""
    shop, blog = hosts.shop, hosts.blog
    shop.until_guarded()
    app = blog.services["app"]
    networks = app.pop("networks")
    blog.settings = {"mirror": True}
    hosts.type(f"node update p{(mirror := shop.mirror())} --availability paused")
    blog.up()
    blog.until_guarded()
    hosts.type(f"node update p{mirror} --availability active")
    assert blog.mirror() != shop.mirror()

    app["networks"] = networks
    assert "shares a network" not in blog.up()
    return cut_power(hosts, hosts.front, blog)


def check_mirrored_projects_swap_together(hosts):
    others = hosts.front, hosts.blog
    with going_to_the_mirror(hosts, *others) as home:
        hosts.shut_down_together(home)
    drain(hosts, *others)
