"""A frozen proxy, a stalled disk and a dead host."""

import contextlib
import fcntl
import http.client
import os
import re
import time

from checks import eventually, same, says
from faults import FIFREEZE, FITHAW, own_disk, stalled
from hosts import seconds
from image_hosts import ImageHosts

NAMED_WITHIN_S = 15
# Longer than the silence after which a proxy is replaced.
PAUSE_S = 12
PORTS = {"site": 8080, "notes": 8081, "wiki": 8082}
SERVER = "trap 'exit 0' TERM; busybox httpd -f -h / & wait"


class MixedHosts(ImageHosts):
    """The node p2 runs without systemd, and its state directory is not on the disk of its volumes."""

    def form(self):
        (self.folder / "2").unlink()
        super().form()

    def start(self, name, *command):
        if name != 2:
            return super().start(name, *command)
        settings = [f"{key}={value}" for key, value in (self.founding | self.settings).items()]
        self.nodes[name] = self.spawn("2", *self.within(name), "env", *settings, *command)
        return None


def server(hosts, port):
    return {"image": f"{hosts.registry}/app:1", "restart": "always", "command": ["sh", "-c", SERVER], "ports": [f"{port}:80"]}


def set_up(hosts):
    hosts.publish("app:1", "1")
    for project, port in PORTS.items():
        web = server(hosts, port)
        if project != "site":
            web["volumes"] = ["data:/data"]
        hosts.up(project, {"web": web}, "--on p3")
    hosts.type("project set notes --points every=1h")
    eventually(lambda: hosts.view("point ls notes") and "notes-web" not in hosts.attempt_on(1, "status").stdout)
    hosts.until_copied("app")


def serves(hosts, number, project="site"):
    with contextlib.closing(http.client.HTTPConnection(hosts.addresses[number - 1], PORTS[project], timeout=0.5)) as client:
        try:
            client.request("GET", "/version")
            return client.getresponse().read() == b"1\n"
        except (OSError, http.client.HTTPException):
            return False


def proxies(hosts, number):
    return hosts.listeners(number, PORTS["site"])


def codes(hosts, number):
    return hosts.attempt_on(number, "health", "--format", "json", limit_s=5).stdout


def freeze_proxy(hosts, number):
    eventually(lambda: all(serves(hosts, it) for it in hosts.numbers))
    [frozen] = proxies(hosts, number)

    def is_over():
        assert "UDP" not in codes(hosts, 1)
        return all(serves(hosts, it) for it in (number, *hosts.numbers))

    with stalled(frozen):
        outage = seconds(lambda: eventually(is_over, 30))
    assert outage < NAMED_WITHIN_S, outage
    assert frozen not in proxies(hosts, number)
    eventually(lambda: f"the proxy of p{number} was silent for 10 s, and was replaced" in hosts.type("events"))
    eventually(lambda: "proxy-fails" not in codes(hosts, 1))
    assert "UDP" not in hosts.type("events")
    return f"p{number} serves again after {outage:.1f} s"


def check_frozen_proxy_is_replaced_under_systemd(hosts):
    return freeze_proxy(hosts, 3)


def check_frozen_proxy_is_replaced_without_systemd_and_after_an_update(hosts):
    eventually(lambda: proxies(hosts, 2))
    successor = hosts.spawn("proxy", *hosts.within(2), hosts.longshore, "proxy", "--data-dir", hosts.folder / "2")
    eventually(lambda: proxies(hosts, 2) == [successor.pid])
    return freeze_proxy(hosts, 2)


def check_paused_host_keeps_its_proxy(hosts):
    [proxy] = proxies(hosts, 2)
    # The node pings its proxy before it is paused too, and wakes up first.
    with stalled(proxy):
        time.sleep(4)
        with stalled(hosts.nodes[2].pid):
            time.sleep(PAUSE_S)
        time.sleep(2)
    hosts.until_all_are_alive()
    eventually(lambda: serves(hosts, 2))
    same(proxies(hosts, 2), [proxy])


@contextlib.contextmanager
def stalled_disk(hosts, number):
    with own_disk(hosts, number) as disk:
        fcntl.ioctl(disk, FIFREEZE, 0)
        try:
            yield
        finally:
            fcntl.ioctl(disk, FITHAW, 0)


def check_stalled_disk_is_named_on_every_node(hosts):
    results = []
    for number, content in ((3, "the state directory and Docker's volumes"), (2, "Docker's volumes")):
        before, named = proxies(hosts, number), f"the disk with {content} of p{number} has taken no write"
        with stalled_disk(hosts, number):
            began = time.monotonic()
            # The node must write to its log, and the proxy must save its routes.
            hosts.type("token create")
            hosts.up("other", {"web": server(hosts, 8090 + number)}, "--on p1 --detach")
            eventually(lambda named=named: all(named in codes(hosts, it) for it in hosts.numbers), NAMED_WITHIN_S)
            results.append(f"{time.monotonic() - began:.1f} s")
            says(hosts.type("health", code=1), "disk-stalled", f"`dmesg` on p{number}")
            time.sleep(max(0, began + 2 * PAUSE_S - time.monotonic()))
            assert serves(hosts, number, "notes")
        eventually(lambda: not any("disk-stalled" in codes(hosts, it) for it in hosts.numbers))
        same(proxies(hosts, number), before)
    return f"after {' and '.join(results)}"


def check_dead_host_is_one_incident_whose_commands_work(hosts):
    hosts.power_off(3)
    hosts.nodes[3].wait()
    summary = "incident: p3 does not respond, and 2 projects are down"
    eventually(lambda: summary in hosts.attempt_on(1, "status").stdout and serves(hosts, 1))
    status, health = (hosts.attempt_on(1, command).stdout for command in ("status", "health"))
    assert status.startswith(summary) and summary in health
    assert not re.search("warning|node rm|longshore (status|health)", status + health)
    says(codes(hosts, 1), "nodes-away", "volume-away")
    assert re.search(r"^notes +down ", hosts.type("ls"), re.MULTILINE)
    assert "project move" not in hosts.type("node rm p3 --yes", code=1)
    assert "failover" not in hosts.type(f"up -f {hosts.files}/wiki.yaml --force-recreate", code=5)

    commands = re.findall(r"^    longshore (.*)", status.split("\n\n")[0], re.MULTILINE)
    same(commands, ["project failover notes --confirmed-off", "up --project wiki --move-without-data"])
    os.rename(hosts.files / "wiki.yaml", hosts.files / "compose.yaml")
    for command in commands:
        hosts.command(*command.split(), cwd=hosts.files)
    eventually(lambda: all(serves(hosts, 1, project) for project in PORTS))
    removal = eventually(lambda: re.search(r"`longshore (node rm p3)`", hosts.attempt_on(1, "status").stdout))
    hosts.type(f"{removal[1]} --yes")
    assert "incident" not in hosts.attempt_on(1, "status").stdout
