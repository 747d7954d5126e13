"""Checks of off-site backups that each need a fleet of their own."""

import argparse
import json
import os
import ssl
import time
from functools import partial
from unittest.mock import patch

from applications import APPLICATIONS, copy_example, when_it_answers
from checks import eventually, same
from hosts import SCRIPTS, require
from image_hosts import EACH_ENGINE
from parts import PartOptions, report, run_parts
from random_files import deploy_files
from target_hosts import target_hosts


def applications(options: PartOptions) -> None:
    """all applications of docs/examples serve under their names after hosts and registry are lost"""
    with target_hosts(options.longshore, options.kinds(3, *EACH_ENGINE)) as hosts:
        sites = {name: it.site(hosts.addresses[1], it.port) for name, it in APPLICATIONS.items()}
        key, fronts = hosts.add_target("vault"), {"wordpress": "wordpress", "edge": "proxy", "notes": "web"}
        for name, application in APPLICATIONS.items():
            hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *application.images)
            for number in hosts.numbers if application.network else ():
                hosts.docker(number, "network", "create", str(application.network))
            for project in application.projects:
                copy_example(project, folder := hosts.files / project)
                if front := fronts.get(project):
                    named = {"services": {front: {"x-longshore": {"domain": f"{project}.test"}}}}
                    (folder / "compose.override.yaml").write_text(json.dumps(named))
                hosts.command("up", cwd=folder)
            when_it_answers(sites[name].set_up)
            hosts.type(f"project set {name} --points every=1h")
            for _ in range(5):
                sites[name].write()
            when_it_answers(sites[name].verify)
            hosts.point_and_copy(name)
        eventually(lambda: not hosts.view("status")["offsite"]["without_copy"])
        trust = ssl.create_default_context(cadata=hosts.type("ingress cert root"))
        serials = {project: eventually(partial(hosts.serial, trust, f"{project}.test")) for project in fronts}
        hosts.until_snapshot()
        hosts.lose_everything()
        began = time.monotonic()
        ended = hosts.rebuild(f"{hosts.place('vault')} --key-file {key} --confirmed-off")
        require(ended.returncode == 0, ended.stdout)
        report(f"the rebuild took {time.monotonic() - began:.0f} s")
        for name, site in sites.items():
            when_it_answers(site.verify)
            site.write()
            report(f"{name} runs on p{hosts.home(name)} with its rows and files")
        same({project: eventually(partial(hosts.serial, trust, f"{project}.test")) for project in fronts}, serials)


def upgrade(options: PartOptions) -> None:
    """a fleet with the formats of 0.20 is upgraded: no container restarts, and a rebuild brings its project back"""
    with (
        patch.dict(os.environ, TEST_LONGSHORE_VERSION="0.20.0"),
        target_hosts(options.longshore, options.kinds(3, *EACH_ENGINE)) as hosts,
    ):
        deploy_files(hosts, 1)
        hosts.type("project set shop --points every=1h")
        eventually(lambda: hosts.view("project inspect shop")["newest"])
        before, content = hosts.containers(), hosts.run_in("shop", "web", "busybox", "md5sum", "/data/0")
        del os.environ["TEST_LONGSHORE_VERSION"]
        hosts.upgrade(options.longshore)
        eventually(lambda: "those of 0.20.0" not in hosts.attempt_on(1, "status").stdout)
        key = hosts.add_target("vault")
        eventually(lambda: hosts.copy_of("shop").get("proved_ago_ms"))
        # The drill's container goes after its result is recorded.
        eventually(lambda: sum(len(hosts.ask_engine(it, "/containers/json?all=1")) for it in hosts.numbers) == 1)
        same(hosts.containers(), before)
        hosts.lose_everything()
        same(hosts.rebuild(f"{hosts.place('vault')} --key-file {key} --confirmed-off").returncode, 0)
        same(hosts.run_in("shop", "web", "busybox", "md5sum", "/data/0"), content)
        report("no container has restarted, and the project is back")


if __name__ == "__main__":
    run_parts(argparse.ArgumentParser(description=__doc__), PartOptions(), (applications, upgrade))
