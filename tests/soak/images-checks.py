"""Checks of images that each need a fleet of their own."""

import argparse
import os
from unittest.mock import patch

from applications import APPLICATIONS, copy_example, when_it_answers
from checks import eventually, same, says
from hosts import SCRIPTS
from image_hosts import EACH_ENGINE, image_hosts, service
from parts import PartOptions, report, run_parts


def applications(options: PartOptions) -> None:
    """WordPress and the notes of docs/examples fail over to another kind of engine, after a prune and without the registry"""
    with image_hosts(options.longshore, options.kinds(3, *EACH_ENGINE)) as hosts:
        sites = {name: APPLICATIONS[name].site(hosts.addresses[1], APPLICATIONS[name].port) for name in ("wordpress", "notes")}
        for name, site in sites.items():
            hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *APPLICATIONS[name].images)
            copy_example(name, hosts.files / name)
            hosts.type(f"up -f {hosts.files / name}/compose.yaml --on p1")
            when_it_answers(site.set_up)
            site.write()
            when_it_answers(site.verify)
            hosts.type(f"point create {name}")
        same(set(hosts.served("/blobs/")), {1})
        hosts.set_registry(is_up=False)
        hosts.prune()
        hosts.lose(1)
        for name, site in sites.items():
            hosts.fail_over(name)
            when_it_answers(site.verify)
            site.write()
            report(f"{name} runs on p{hosts.home(name)} with its rows and files")


def upgrade(options: PartOptions) -> None:
    """a fleet with the formats of 0.19 is upgraded: no container restarts, and its images outlive the registry"""
    with (
        patch.dict(os.environ, TEST_LONGSHORE_VERSION="0.19.0"),
        image_hosts(options.longshore, options.kinds(3, *EACH_ENGINE)) as hosts,
    ):
        app = service(build=hosts.build("shop", hosts.publish("base:1", "base").name))
        for version in "12":
            services = {"web": service(image=hosts.publish("shop:latest", version).name, volumes=["data:/data"]), "app": app}
            hosts.up("shop", services, "--on p1")
        same(hosts.records("shop"), [])
        before = hosts.containers()
        del os.environ["TEST_LONGSHORE_VERSION"]
        hosts.upgrade(options.longshore)
        eventually(lambda: len(hosts.records("shop")) == 3)
        hosts.until_copied("shop")
        hosts.up("shop", services)
        same(hosts.containers(), before)
        hosts.type("point create shop")
        hosts.set_registry(is_up=False)
        hosts.lose(1)
        hosts.prune()
        hosts.fail_over("shop")
        same(list(hosts.versions("shop").values()), ["2"])
        eventually(lambda: hosts.versions("shop", "app"))
        hosts.type("rollback shop")
        same(list(hosts.versions("shop").values()), ["1"])
        report("no container has restarted; failover and rollback work with the images from before")


def risk(options: PartOptions) -> None:
    """a host without room: the push warns, `health` reports it, and its hint helps"""
    with image_hosts(options.longshore, options.kinds(2, "modern")) as hosts:

        def restart_with(limit: str) -> None:
            hosts.settings["LONGSHORE_LIMITS_IMAGES"] = limit
            hosts.nodes[2].terminate()
            hosts.nodes[2].wait()
            hosts.start_node(2, "run")
            hosts.until_all_are_alive()

        def health() -> str:
            return hosts.attempt_on(1, "health").stdout

        restart_with("1MiB")
        says(hosts.push(hosts.image("shop:dev", "1")), "warning", "p2", "limits.images")
        eventually(lambda: "image-at-risk" in health())
        says(health(), "only one copy", "limits.images")
        restart_with("1GiB")
        eventually(lambda: "image-at-risk" not in health())
        same(hosts.copies("shop"), 2)
        report("the second copy came once the host had room")


if __name__ == "__main__":
    run_parts(argparse.ArgumentParser(description=__doc__), PartOptions(), (applications, upgrade, risk))
