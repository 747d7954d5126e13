"""Gives a binary that counts its branches the typical work of a fleet, and collects the counts for `scripts/build-trained`.

Usage: training.py LONGSHORE FOLDER

The compiler optimises for size whatever does not run here. So each path that handles every byte, packet or request needs a step.
The process that runs Lua scripts leaves no counts, since it starts without environment variables.
"""

import json
import os
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from checks import eventually
from hosts import SCRIPTS, require, running_hosts, seconds, terminate
from https_load import NAME, answered, deploy
from image_hosts import service
from layers import MIB, data_layer, shell_layer
from object_store import ObjectStore
from parts import report
from target_hosts import TargetHosts

# With `%m`, all processes add their counts to one file when they end.
COUNTS = "%m.profraw"
LOAD_TIME = "3s"
SITES = 8
DATA_MIB = 64
SMALL_FILES = 10_000
IDLE_S = 15
# The disks are sparse. A mirrored image is mounted on its host's disk.
DISK_GIB = 32
# It dies at the end. Only its processes that have ended before leave counts, such as that of a mirror.
DYING_HOST = 3
SCRIPT = "return redis.call('INCR', KEYS[1])"


class CountingHosts(TargetHosts):
    def start_node(self, number: int, *words: str) -> None:
        # Its unit lets a node write to no other folder.
        self.settings["LLVM_PROFILE_FILE"] = str(self.folder / str(number) / COUNTS)
        super().start_node(number, *words)

    def collect_counts(self, folder: Path) -> None:
        """Ends the processes of Longshore, which makes them write their counts."""
        survivors = self.alive()
        terminate([self.nodes[number].pid for number in survivors], "a node")
        terminate([it for number in survivors for it in self.proxies(number)], "a proxy")
        for number in self.numbers:
            files = list((self.folder / str(number)).glob("*.profraw"))
            require(files or number == DYING_HOST, f"p{number} has no counts; build the binary with -Cprofile-generate")
            for file in files:
                shutil.copy(file, folder / f"p{number}-{file.name}")


def keys(hosts: TargetHosts) -> None:
    sockets = [f"--host={hosts.folder}/{number}/longshore.sock" for number in hosts.numbers]
    bench = [hosts.longshore, *sockets, "cache", "bench", "--duration", LOAD_TIME, "--warm-up", "0s", "--value-size", "256"]
    for clients, read_share in (("1", "0"), ("32", "0"), ("256", "0"), ("32", "0.9")):
        hosts.run(*bench, "--clients", clients, "--read-share", read_share)

    hosts.command("cache", "ns", "create", "plain")
    hosts.command("cache", "ns", "create", "whole", "--whole")
    for number in hosts.numbers:
        client = [*hosts.within(number), "redis-benchmark", "-q", "-p", "7401", "-a", "any", "-r", "10000", "-d", "256"]
        for clients, depth, count in (("1", "1", "1000"), ("32", "1", "15000"), ("256", "1", "20000"), ("50", "16", "50000")):
            hosts.run(*client, "--user", "plain", "-t", "set,get", "-c", clients, "-P", depth, "-n", count)
        whole = [*client, "--user", "whole", "-n", "3000"]
        hosts.run(*whole, "-t", "set,get,incr,hset,sadd")
        hosts.run(*whole, "EVAL", SCRIPT, "1", "rate:__rand_int__")


def requests(hosts: TargetHosts) -> None:
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "nginx")
    deploy(hosts, "site", [NAME])
    for address in hosts.addresses[:2]:
        for client in ("wrk", "h2load"):
            answered(hosts, client, f"{address}:443")


def up_site(hosts: TargetHosts, number: int, version: int) -> None:
    web = {
        "image": f"{hosts.registry}/longshore/small:1",
        "command": ["sh", "-c", f"trap 'exit 0' TERM; echo {version} >index.html; truncate -s 128M large; httpd -f & wait"],
        "healthcheck": {"test": ["CMD", "busybox", "wget", "-qO-", "http://127.0.0.1/"]},
        "ports": [f"{8000 + number}:80"],
        "x-longshore": {"routes": [{"domain": f"site{number}.test", "port": 80}]},
    }
    hosts.up(f"site{number}", {"web": web}, f"--on p{DYING_HOST if number % 2 else 1}")


def deploys(hosts: TargetHosts) -> None:
    for version in (1, 2):
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(up_site, [hosts] * SITES, range(SITES), [version] * SITES))
        for view in ("ls", "status", "node ls", "ingress ls", "logs site0"):
            hosts.type(view)
        hosts.ask_node("/v1/overview")


def connections(hosts: TargetHosts) -> None:
    for address in hosts.addresses[:2]:
        hosts.run("curl", "--silent", "--fail", "--output", os.devnull, f"http://{address}:8000/large")
        hosts.run("wrk", "-t1", "-c8", f"-d{LOAD_TIME}", f"http://{address}:8000/")


def images(hosts: TargetHosts) -> None:
    pulled, pushed = ([shell_layer(hosts.files), data_layer(hosts.files, DATA_MIB, 0.5)] for _ in range(2))
    base = hosts.publish("base:1", "1", *pulled)
    for _ in range(2):
        hosts.up("built", {"web": service(build=hosts.build("built", base.name))}, "--build")
    hosts.push(hosts.image("pushed:1", "1", *pushed))
    hosts.type("pull pushed:1")


def write_files(folder: Path) -> None:
    (folder / "random").write_bytes(os.urandom(DATA_MIB * MIB))
    (folder / "text").write_text(os.urandom(DATA_MIB * MIB // 2).hex())
    for number in range(SMALL_FILES):
        (parent := folder / str(number // 100)).mkdir(exist_ok=True)
        (parent / str(number)).write_bytes(os.urandom(1024))


def backups(hosts: TargetHosts) -> None:
    web = service(
        image=hosts.publish("shop:1", "1").name, volumes=["data:/data"], healthcheck={"test": ["CMD", "cat", "/version"]}
    )
    hosts.up("shop", {"web": web}, "--on p1")
    [container] = hosts.running(1, "shop", "web")
    write_files(Path(hosts.ask_engine(1, f"/containers/{container}/json")["Mounts"][0]["Source"]))
    for _ in range(3):
        hosts.type("point create shop")
    hosts.type("point restore shop --as copy --on p2")

    hosts.add_target("vault")
    hosts.type("project set shop --offsite vault")
    hosts.point_and_copy("shop")
    hosts.until_idle("shop")
    hosts.type("point restore shop --target vault --as fetched --on p2")


def mirror(hosts: TargetHosts) -> None:
    web = service(image=hosts.publish("ledger:1", "1").name, volumes=["data:/data"])
    file = hosts.compose_file("ledger", {"web": web})
    file.write_text(json.dumps(json.loads(file.read_text()) | {"x-longshore": {"mirror": True}}))
    hosts.type(f"up -f {file} --on p1")
    eventually(lambda: hosts.ask_node("/v1/sessions/ledger/mirror").get("state") == "mirrored")
    hosts.until_idle("ledger")

    write = "busybox dd if=/dev/urandom of=/data/file conv=fsync,notrunc"
    hosts.run_in("ledger", "web", "sh", "-c", f"{write} bs=1M count={DATA_MIB}")
    hosts.run_in("ledger", "web", "sh", "-c", f"for commit in $(busybox seq 1000); do {write} bs=8k count=1; done")
    # This ends the processes of both copies.
    hosts.type("down ledger --volumes --yes")


def rest(_: TargetHosts) -> None:
    time.sleep(IDLE_S)


def failover(hosts: TargetHosts) -> None:
    hosts.lose(DYING_HOST)
    eventually(lambda: all(hosts.running(1, f"site{it}", "web") or hosts.running(2, f"site{it}", "web") for it in range(SITES)))


def main(longshore: str, folder: Path) -> None:
    os.environ["LLVM_PROFILE_FILE"] = str(folder / COUNTS)
    with running_hosts(longshore, disk_gib=DISK_GIB, kind=CountingHosts, engines=["modern"] * 3) as hosts:
        assert isinstance(hosts, CountingHosts)
        with ObjectStore(hosts.registry.split(":")[0], hosts.folder) as hosts.store:
            for step in (keys, requests, deploys, connections, images, backups, mirror, rest, failover):
                report(f"{step.__name__}: {seconds(partial(step, hosts)):.0f} s")
            hosts.collect_counts(folder)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]).resolve())
