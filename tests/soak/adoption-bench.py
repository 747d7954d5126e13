"""Upgrades a fleet with data in an anonymous volume and a folder. No container may restart, and both must be adopted.

Usage: adoption-bench.py LONGSHORE LONGSHORE_OF_0_14_1
"""

import sys
from functools import partial

from fleet import until
from hosts import SCRIPTS, CheckError, Hosts, require, running_hosts

# Redis has its data in the volume of its image.
PROJECT = """\
services:
  redis:
    image: ${REGISTRY}/redis:7
    command: redis-server --appendonly yes --appendfsync always
    restart: always
    environment: [VERSION]
    volumes: ["./uploads:/uploads", "./site.conf:/site.conf"]
  web:
    image: ${REGISTRY}/redis:7
    restart: always
    ports: ["6379:6379"]
    depends_on: [redis]
    deploy: {replicas: 2}
"""


def inside(hosts: Hosts, script: str) -> list[str]:
    return hosts.command("op", "exec", "shop-redis", "sh", "-c", script).stdout.split()


def check(hosts: Hosts, longshore: str) -> None:
    folder = hosts.folder / "shop"
    folder.mkdir()
    (folder / "compose.yaml").write_text(PROJECT)
    (folder / "site.conf").write_text("listen 80\n")
    deploy = partial(hosts.command, "deploy", cwd=folder)
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "redis")
    deploy("--on", "p1")
    inside(hosts, "redis-cli set row kept; echo file > /uploads/file")
    before = hosts.containers()

    hosts.upgrade(longshore)
    until("the volume and the folder to be adopted", lambda: sum(it["is_data"] for it in hosts.project("shop")["stores"]) == 2)
    hosts.command("point", "create", "shop")
    require(hosts.containers() == before, "the upgrade has restarted a container")
    print("  the upgrade has restarted no container, and has adopted the volume and the folder", flush=True)

    hosts.variables["VERSION"] = "2"
    steps = {
        "an update": deploy,
        "a move": partial(hosts.command, "session", "move", "shop", "--to", "p2"),
        "a restore of the point from before the update": partial(
            hosts.command, "point", "restore", "--force", first_point(hosts)
        ),
    }
    for name, step in steps.items():
        step()
        found = inside(hosts, "redis-cli get row; cat /uploads/file")
        require(found == ["kept", "file"], f"after {name}, the container has {found}")
        print(f"  the row and the file are there after {name}", flush=True)


def first_point(hosts: Hosts) -> str:
    return hosts.command("point", "ls", "shop", "--quiet").stdout.split()[0]


if __name__ == "__main__":
    try:
        with running_hosts(sys.argv[2]) as started:
            check(started, sys.argv[1])
    except CheckError as error:
        sys.exit(str(error))
