"""A deployer runs the applications in docs/examples over TLS, and the keys are rotated while they get requests.

Usage: team-bench.py LONGSHORE
"""

import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from applications import APPLICATIONS, copy_example, when_it_answers
from fleet import until
from hosts import SCRIPTS, CheckError, Hosts, require, running_hosts
from sites import Site

LOAD_PAUSE_S = 0.1
DENIED = 3
POLICY = """format = 1
images.default = "allow"
references.literal_hosts = "allow"
[[confine.session]]
match = ["ci-php", "ci-edge"]
networks = ["edge"]
"""


class Deployer:
    def __init__(self, hosts: Hosts) -> None:
        self.hosts, self.token = hosts, hosts.folder / "ci.token"
        self.program = ["env", f"LONGSHORE_TOKEN_FILE={self.token}", hosts.longshore, f"--host=https://{hosts.addresses[1]}:7443"]
        hosts.command("access", "user", "add", "ci", "--role", "deployer", "--session", "ci-*")
        self.get_token()

    def get_token(self) -> None:
        self.token.unlink(missing_ok=True)
        self.hosts.command("access", "token", "create", "ci", "--out", str(self.token))
        until("the port for users to open", lambda: self.hosts.attempt(*self.program, "status").returncode == 0)

    def run(self, project: str, *words: str, code: int = 0) -> str:
        return self.hosts.run(*self.program, *words, cwd=self.hosts.folder / f"ci-{project}", code=code).stderr

    def override(self, project: str, service: str, keys: dict[str, object]) -> None:
        (self.hosts.folder / f"ci-{project}" / "compose.override.yaml").write_text(json.dumps({"services": {service: keys}}))


def deploy(ci: Deployer, name: str) -> Site:
    hosts, application = ci.hosts, APPLICATIONS[name]
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *application.images)
    for project in application.projects:
        copy_example(project, hosts.folder / f"ci-{project}")
        ci.run(project, "up")
    site, first = application.site(hosts.addresses[0], application.port), application.services[0]
    when_it_answers(site.set_up)
    site.write()
    ci.override(first.project, first.name, {"privileged": True})
    refusal = ci.run(first.project, "up", code=DENIED)
    require("compose.override.yaml:1" in refusal, f"the refusal does not name the line: {refusal}")
    ci.override(first.project, first.name, {"environment": ["REVISION=2"]})
    ci.run(first.project, "up")
    when_it_answers(site.verify)
    ci.run(first.project, "point", "create", f"ci-{first.project}")
    print(f"  {name}: deployed, updated and backed up by the deployer", flush=True)
    return site


def rotate_under_load(hosts: Hosts, sites: list[Site]) -> None:
    enough, before, rows = threading.Event(), hosts.containers(), sum(len(site.rows) for site in sites)

    def write(site: Site) -> None:
        while not enough.wait(LOAD_PAUSE_S):
            for address in hosts.addresses:
                site.write_row(address)

    with ThreadPoolExecutor(len(sites)) as pool:
        clients = [pool.submit(write, site) for site in sites]
        try:
            time.sleep(3)
            began = time.monotonic()
            hosts.command("rotate", "--yes")
            took = time.monotonic() - began
            time.sleep(10)
        finally:
            enough.set()
    for client, site in zip(clients, sites, strict=True):
        client.result()
        when_it_answers(site.verify)
    require(hosts.containers() == before, "the rotation has restarted a container")
    print(f"  the rotation took {took:.1f} s; none of {sum(len(site.rows) for site in sites) - rows} writes failed", flush=True)


def check(hosts: Hosts) -> None:
    ci = Deployer(hosts)
    (hosts.folder / "policy.toml").write_text(POLICY)
    hosts.command("policy", "set", str(hosts.folder / "policy.toml"))
    for number in hosts.numbers:
        hosts.docker(number, "network", "create", "edge")
    sites = {name: deploy(ci, name) for name in APPLICATIONS}
    saved = {name: list(site.rows) for name, site in sites.items()}
    rotate_under_load(hosts, list(sites.values()))
    ci.get_token()
    for name, site in sites.items():
        hosts.command("point", "restore", f"ci-{name}")
        site.rows = saved[name]
        when_it_answers(site.verify)
        for project in APPLICATIONS[name].projects:
            ci.run(project, "down")
        print(f"  {name}: restored from a point with the old key, and removed by the deployer", flush=True)


if __name__ == "__main__":
    try:
        with running_hosts(sys.argv[1]) as started:
            check(started)
    except CheckError as error:
        sys.exit(str(error))
