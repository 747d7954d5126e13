"""A container that does not listen never replaces one that did: in updates, drains and outages. Needs three hosts."""

import contextlib
import http.client
import json
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from checks import eventually, same, says

NAME = "lab.test"
PUBLISHED = 8080
# With this, a container has 15 s to listen.
MONITOR = "2s"
# A listing does not inspect a container that has been well for this long.
SETTLED_S = 60


def server(hosts, listen="80", wait_s=0, **keys):
    script = f"sleep {wait_s}; exec busybox httpd -f -p {listen} -h /"
    deploy = {"update_config": {"monitor": MONITOR}}
    return {"image": hosts.server, "init": True, "restart": "always", "command": ["sh", "-c", script], "deploy": deploy, **keys}


def site(hosts, port=80, **keys):
    return {"web": server(hosts, **keys) | {"x-longshore": {"routes": [{"domain": NAME, "tls": "off", "port": port}]}}}


def shop(hosts, **keys):
    return {"db": server(hosts, volumes=["data:/data"], ports=[f"{PUBLISHED}:80"], **keys)}


def status(hosts, port=80):
    with contextlib.closing(http.client.HTTPConnection(hosts.addresses[0], port, timeout=5)) as connection:
        connection.request("GET", "/version", headers={"Host": NAME})
        return connection.getresponse().status


@contextlib.contextmanager
def served_throughout(hosts):
    done = threading.Event()

    def ask():
        while not done.wait(0.1):
            same(status(hosts), 200)

    with ThreadPoolExecutor() as pool:
        asking = pool.submit(ask)
        try:
            yield
        finally:
            done.set()
        asking.result()
    same(status(hosts), 200)


def set_up(hosts):
    hosts.server = hosts.publish("server:1", "1").name
    assert "does not listen" not in hosts.up("lab", site(hosts), "--on p2")
    eventually(lambda: status(hosts) == 200)


def check_first_deploy_without_a_listener_gets_a_warning(hosts):
    says(hosts.up("first", {"web": server(hosts, "127.0.0.1:80", ports=["8081:80"])}), "warning: web does not listen on port 80")
    hosts.type("down first")


def check_listing_of_all_projects_has_the_warnings_and_states_of_each(hosts):
    def facts(view):
        states = [container["state"] for service in view["services"] for container in service["containers"]]
        return states, any("does not listen on port 80" in problem for problem in view["problems"])

    def listed():
        return {view["name"]: facts(view) for view in hosts.view("ls") if view["name"] in ("lab", "deaf")}

    hosts.up("deaf", {"web": server(hosts, "127.0.0.1:80", ports=["8081:80"], restart="no")}, "--on p2")
    same(listed(), {"lab": (["running"], False), "deaf": (["running"], True)})

    hosts.docker(2, "kill", "deaf-web")
    assert listed()["deaf"][0] != ["running"]
    hosts.type("down deaf")


def check_port_that_an_old_container_closes_is_listed_at_once(hosts):
    def has_warning():
        [view] = [view for view in hosts.view("ls") if view["name"] == "tired"]
        return any("does not listen on port 80" in problem for problem in view["problems"])

    command = ["sh", "-c", "busybox httpd -f -h /; sleep 3600"]
    hosts.up("tired", {"web": server(hosts, ports=["8081:80"], command=command)}, "--on p2")
    settled_at = time.monotonic() + SETTLED_S
    # `docker exec` would be an event, after which the node reads the container anyway.
    processes = [line.split(maxsplit=1) for line in hosts.docker(2, "top", "tired-web", "-o", "pid,args").splitlines()]
    [httpd] = [int(process) for process, arguments in processes if arguments.startswith("busybox httpd")]
    while time.monotonic() < settled_at:
        assert not has_warning()
        time.sleep(2)

    os.kill(httpd, signal.SIGKILL)
    eventually(lambda: not os.path.exists(f"/proc/{httpd}"))
    assert has_warning()
    hosts.type("down tired")


def check_listener_on_loopback_is_rolled_back(hosts):
    for keys in ({}, {"healthcheck": {"test": "busybox wget -qO- 127.0.0.1/version", "interval": "2s", "timeout": "2s"}}):
        with served_throughout(hosts):
            says(hosts.up("lab", site(hosts, listen="127.0.0.1:80", **keys), code=1), "does not listen on port 80")


def check_wrong_port_of_a_route_is_rolled_back(hosts):
    with served_throughout(hosts):
        says(hosts.up("lab", site(hosts, port=81), code=1), "does not listen on port 81")


def check_old_container_serves_until_a_late_one_listens_also_in_a_drain(hosts):
    with served_throughout(hosts):
        hosts.up("lab", site(hosts, wait_s=9))
        hosts.type("node drain p2 --deadline 90s")
        eventually(lambda: not hosts.running(2, "lab", "web"))
    hosts.type("node update p2 --availability active")


def check_shared_network_must_keep_its_listener(hosts):
    def tunnel(vpn="81", app="80"):
        return {"vpn": server(hosts, vpn, ports=["8082:80"]), "app": server(hosts, app, network_mode="service:vpn")}

    hosts.up("tunnel", tunnel())
    fault = "shares the network of vpn, where nothing listens on port 80"
    says(hosts.up("tunnel", tunnel(app="82"), code=1), fault)
    same(status(hosts, 8082), 200)

    # The listener passes from the joiner to the owner, and then the owner loses it.
    hosts.up("tunnel", tunnel(vpn="80", app="82"))
    says(hosts.up("tunnel", tunnel(app="82"), code=1), fault)
    same(status(hosts, 8082), 200)
    hosts.type("down tunnel")


def check_drain_without_an_overlap_waits_for_the_successor(hosts):
    ports = {"first": 8083, "manual": 8084}
    # Each new container listens only when it is told to.
    command = ["sh", "-c", "until [ -e /listen ]; do sleep 1; done; exec busybox httpd -f -p 80 -h /"]

    def let_listen(project):
        hosts.run_in(project, "web", "sh", "-c", ": > /listen")
        eventually(lambda: status(hosts, ports[project]) == 200)

    def waiting(project):
        return (hosts.view(f"ls {project}") or {"services": [{}]})["services"][0].get("waiting") or ""

    stops_first = {"update_config": {"monitor": MONITOR, "order": "stop-first"}}
    hosts.up("first", {"web": server(hosts, command=command, ports=["8083:80"], deploy=stops_first)}, "--on p3")
    file = hosts.compose_file("manual", {"web": server(hosts, command=command, ports=["8084:80"])})
    file.write_text(json.dumps(json.loads(file.read_text()) | {"x-longshore": {"failover": "manual"}}))
    hosts.type(f"up -f {file} --on p3")
    for project in ports:
        let_listen(project)

    hosts.type("node drain p3 --detach")
    eventually(lambda: all("does not listen on port 80" in waiting(project) for project in ports))
    faults = [f"{project}: web has left p3, but its new container on" for project in ports]
    says(hosts.type("node drain p3 --deadline 3s", code=1), *faults, "does not listen on port 80")

    for project in ports:
        let_listen(project)
    says(hosts.type("node drain p3 --deadline 90s"), "p3 is drained")
    hosts.type("node update p3 --availability active")
    for project in ports:
        hosts.type(f"down {project}")


def check_moved_plain_container_must_listen_again(hosts):
    # It listens at once the first time, and then only after the 10 s for which it must run.
    script = "[ -e /d/started ] && sleep 20; : > /d/started; exec busybox httpd -f -p 80 -h /"
    options = "--name plain --session plain --on p2 -v plain:/d -p 8085:80 --restart-on-failure --init"
    hosts.run(hosts.longshore, "--data-dir", hosts.folder / "1", "run", *options.split(), hosts.server, "sh", "-c", script)
    # Its node looks for the listener every 10 s, and no command shows the result.
    time.sleep(15)

    hosts.type("project move plain --to p1")
    same(status(hosts, 8085), 200)
    hosts.type("rm --force plain")


def check_service_with_a_volume_must_listen_again(hosts):
    hosts.up("shop", shop(hosts), "--on p3")
    says(hosts.up("shop", shop(hosts, listen="81"), code=1), "does not listen on port 80")
    same(status(hosts, PUBLISHED), 200)


def check_deploy_during_an_outage_succeeds(hosts):
    hosts.up("shop", shop(hosts), "--on p3")
    hosts.power_off(3)
    eventually(lambda: (hosts.view("ls shop") or {}).get("blocked"))
    hosts.up("shop", shop(hosts), "--detach")
    # The outage lasts longer than a container may keep exiting.
    eventually(lambda: time.time() - hosts.view("ls shop")["deployed_at_ms"] / 1000 > 20)
    hosts.power_on(3)
    eventually(lambda: (hosts.view("ls shop") or {}).get("state", "deploying") != "deploying")
    same(hosts.view("ls shop")["failure"], None)


def check_hundreds_of_variables_labels_and_ports_are_taken(hosts):
    variables = {f"V{number}": "x" * 200 for number in range(548)}
    labels = {f"label{number}": "" for number in range(300)}
    hosts.up("large", {"web": server(hosts, environment=variables, labels=labels)})
    same(hosts.run_in("large", "web", "sh", "-c", "echo $V547").strip(), "x" * 200)
    # The engine would start a process for each port.
    hosts.up("turn", {"turn": server(hosts, ports=["49152-49500:49152-49500/udp"])}, "--dry-run")
