"""Measures how images go from host to host."""

import argparse
import json
import os
import shutil
import statistics
import time
from collections.abc import Callable
from functools import partial
from typing import Literal

from checks import eventually, same
from hosts import require, seconds
from image_hosts import EACH_ENGINE, ImageHosts, at_once, image_hosts, service
from layers import COMMAND, MIB, Image, Layer, data_layer, shell_layer, version_layer
from parts import PartOptions, peak_mib, report, run_parts
from ratios import record

REGISTRY_MBIT = 100
# The layers of the image of 1 GiB.
LAYERS = 8
# A project fails over by itself at most three times in ten minutes.
FAILOVER_ROUNDS = 3
# Failovers differ by this much with the moment of the last renewal of the lease.
FAILOVER_NOISE_S = 1
DEPLOYS, KEPT_DEPLOYS, DEPLOY_MIB, DISK_GIB = 50, 10, 191, 12
LONG_S = 1800
# The images below one changed line, by their names in the results.
BASE_MIB = {"400 MB": 382, "2 GB": 1907}
LINE_ROUNDS = 7

# Where the image with the changed line comes from.
Source = Literal["a host", "a laptop", "a registry"]


class Options(PartOptions):
    baseline_s: float | None


def gibibyte(options: Options, hosts: ImageHosts) -> list[Layer]:
    return [shell_layer(hosts.files), *(data_layer(hosts.files, options.scaled(1024 // LAYERS)) for _ in range(LAYERS))]


def require_everywhere(hosts: ImageHosts, image: Image) -> None:
    same([number for number in hosts.numbers if not hosts.has(number, image)], [])


def registry(options: Options) -> None:
    """bytes from the registry for 10 hosts, beside those of one `docker pull`"""
    with image_hosts(options.longshore, options.kinds(10, *EACH_ENGINE)) as hosts:
        ways: dict[str, Callable[[str], object]] = {
            "docker": lambda name: hosts.docker(1, "pull", name),
            "pull": lambda name: hosts.type(f"pull {name}"),
            "up": lambda name: hosts.up("shop", {"web": service(10, image=name)}),
        }
        sent = {}
        for way, bring in ways.items():
            image = hosts.publish(f"{way}:1", "1", shell_layer(hosts.files), data_layer(hosts.files, options.scaled(32)))
            bring(image.name)
            if way != "docker":
                require_everywhere(hosts, image)
            sent[way] = hosts.served(f"/v2/{way}/").total()
            report(f"{way}: {sent[way]:,} bytes, {sent[way] / sent['docker']:.4f} times those for one host")
        require(max(sent.values()) <= 1.05 * sent["docker"], "the target is 1.05 times")


def time_for_five(options: Options, bring: Callable[[ImageHosts, str], object]) -> float:
    with image_hosts(options.longshore, options.kinds(5, "modern")) as hosts:
        image = hosts.publish("large:1", "1", *gibibyte(options, hosts))
        with hosts.limited(None, REGISTRY_MBIT):
            took = seconds(lambda: bring(hosts, image.name))
        require_everywhere(hosts, image)
        report(f"{took:.1f} s for {image.size / MIB:.0f} MiB; the registry sent {hosts.served('/large/').total() / MIB:.0f} MiB")
        return took


def baseline(options: Options) -> None:
    """`docker pull` of 1 GiB on 5 hosts at once, from a registry with 100 Mbit/s"""
    options.baseline_s = time_for_five(
        options, lambda hosts, name: at_once(lambda it: hosts.docker(it, "pull", name), hosts.numbers)
    )


def spread(options: Options) -> None:
    """the same with `longshore pull`; measures the baseline first, unless it is known"""
    if options.baseline_s is None:
        baseline(options)
    assert options.baseline_s
    share = time_for_five(options, lambda hosts, name: hosts.type(f"pull {name}")) / options.baseline_s
    report(f"{share:.3f} times the {options.baseline_s:.1f} s of `docker pull`")
    require(share <= 0.35, "the target is 0.35 times")


def layer(options: Options) -> None:
    """a new top layer of 1 MiB on 1 GiB, from a registry and from a laptop"""
    with image_hosts(options.longshore, options.kinds(3, *EACH_ENGINE)) as hosts:
        base, laptop = gibibyte(options, hosts), hosts.add_engine()

        def successor(name: str) -> Image:
            (image := Image(f"{hosts.registry}/{name}", [*base, data_layer(hosts.files, 1)])).publish(
                hosts.folder / "h/registry/data"
            )
            return image

        def transfer(what: str, image: Image, bring: Callable[[], object]) -> int:
            os.sync()
            before, took = hosts.received(), seconds(bring)
            received = hosts.received() - before
            require_everywhere(hosts, image)
            report(f"{what}: {took:.1f} s; the hosts received {', '.join(f'{it / MIB:.2f}' for it in received.values())} MiB")
            return max(received.values())

        first, second, third = (successor(f"large:{version}") for version in "123")
        transfer("the whole image", first, lambda: hosts.type(f"pull {first.name}"))
        most = transfer("a layer from the registry", second, lambda: hosts.type(f"pull {second.name}"))
        hosts.docker(laptop, "pull", third.name)
        hosts.docker(laptop, "tag", third.name, "large:dev")
        loads: list[float] = []

        def push_and_load() -> None:
            hosts.type_beside(laptop, "image push large:dev")
            loads.extend(seconds(partial(hosts.type, f"pull --on p{number} large:dev")) for number in hosts.numbers)

        most = max(most, transfer("a layer from a laptop", third, push_and_load), sum(hosts.uplink.sent))
        report(f"the laptop sent {sum(hosts.uplink.sent) / MIB:.2f} MiB; loaded in {', '.join(f'{it:.2f}' for it in loads)} s")
        require(most <= 2 * MIB and max(loads) <= 2, "the targets are 2 MiB and 2 s")


def times_of_a_line(options: Options, mib: int, source: Source) -> list[list[float]]:
    """Each round has the seconds of `up`, and those of Docker on a machine of its own."""
    with image_hosts(options.longshore, options.kinds(3, "modern")) as hosts:
        layers = [data_layer(hosts.files, options.scaled(mib // LAYERS)) for _ in range(LAYERS)]
        base, laptop = hosts.publish("base:1", "base", shell_layer(hosts.files), *layers), hosts.add_engine()
        (context := hosts.folder / "shop").mkdir()
        (context / "Dockerfile").write_text(f"FROM {base.name}\nCOPY version /version\nCMD {json.dumps(COMMAND)}\n")
        published = f"{hosts.registry}/shop-web:latest"
        web = {"network_mode": "none", "healthcheck": {"test": ["CMD", "cat", "/version"]}}
        file = hosts.folder / "shop.json"
        origin = {"image": published, "pull_policy": "always"} if source == "a registry" else {"build": str(context)}
        file.write_text(json.dumps({"name": "shop", "services": {"web": web | origin}}))
        # Debian's client needs no plugin for BuildKit.
        with_buildkit = ["DOCKER_BUILDKIT=1", f"PATH=/usr/bin:{os.environ['PATH']}"]

        def change(version: str) -> None:
            (context / "version").write_text(f"{version}\n")
            if source == "a registry":
                Image(published, [*base.layers, version_layer(hosts.files, version)]).publish(hosts.folder / "h/registry/data")

        def with_longshore() -> None:
            if source == "a laptop":
                printed = hosts.type_beside(laptop, f"up -f {file} --build local", *with_buildkit)
            else:
                printed = hosts.type(f"up -f {file}" + (" --build" if source == "a host" else ""))
            require("warning" not in printed, printed)

        def with_docker() -> None:
            if source == "a registry":
                hosts.docker(laptop, "pull", published)
            else:
                hosts.run("env", *with_buildkit, "docker", "--host", hosts.engines[laptop - 1], "build", "-t", published, context)
            hosts.docker(laptop, "rm", "--force", "web")
            hosts.docker(laptop, "run", "--detach", "--name", "web", "--network", "none", published)

        def layers_of(engine: int, image_id: str) -> object:
            """Names and ids of one image differ between hosts."""
            return hosts.ask_engine(engine, f"/images/{image_id}/json").get("RootFS")

        def until_at_rest(version: str) -> None:
            """The standby loads the image after `up` has ended. That must not slow down the next measurement."""
            hosts.until_copied("shop-web", LONG_S)
            standby = int(eventually(lambda: hosts.view("ls shop")["standby"], LONG_S).removeprefix("p"))
            home = hosts.home("shop")
            running = layers_of(home, hosts.ask_engine(home, "/containers/json")[0]["ImageID"])
            listed = partial(hosts.ask_engine, standby, "/images/json")
            eventually(lambda: any(layers_of(standby, it["Id"]) == running for it in listed()), LONG_S)
            same(list(hosts.versions("shop").values()), [version])
            os.sync()

        rounds = []
        for version in map(str, range(1 + LINE_ROUNDS)):
            # With the same change, the laptop's second build would be cached.
            change(f"{version} for Docker")
            theirs = seconds(with_docker)
            change(version)
            ours = seconds(with_longshore)
            until_at_rest(version)
            rounds.append([ours, theirs])
        report(f"the first deploy: {rounds[0][0]:.1f} s; with Docker {rounds[0][1]:.1f} s")
        return rounds[1:]


def compare_a_line(options: Options, source: Source) -> None:
    met = [
        record(f"one changed line on {name}, from {source}", "Docker", "s", times_of_a_line(options, mib, source), 2)
        for name, mib in BASE_MIB.items()
    ]
    require(all(met), "the target is 2 times")


def line(options: Options) -> None:
    """one changed line until `up --build` ends on three hosts, beside `docker build` and `docker run`"""
    compare_a_line(options, "a host")


def pushed(options: Options) -> None:
    """the same with `up --build local`"""
    compare_a_line(options, "a laptop")


def pulled(options: Options) -> None:
    """the same with an image in a registry, beside `docker pull` and `docker run`"""
    compare_a_line(options, "a registry")


def time_failover(hosts: ImageHosts) -> float:
    """From a power cut right after the prune until the container runs on another host."""
    home = hosts.home("shop")
    hosts.type("point create shop")
    # The holders of the point load its image: before the first prune, and again after each.
    eventually(lambda: all(hosts.docker(number, "images", "--quiet") for number in hosts.numbers))
    eventually(lambda: hosts.view("project inspect shop")["failover"]["guarded"])
    hosts.prune()
    began = time.monotonic()
    hosts.lose(home)
    eventually(lambda: any(hosts.running(number, "shop", "web") for number in hosts.alive()))
    took = time.monotonic() - began
    hosts.power_on(home)
    hosts.until_all_are_alive()
    eventually(lambda: not hosts.docker(home, "ps", "--all", "--quiet"))
    eventually(lambda: not any(job["running"] for job in hosts.view("project inspect shop")["jobs"]))
    return took


def median_failover_s(options: Options, has_registry: bool) -> float:
    with image_hosts(options.longshore, options.kinds(3, "modern")) as hosts:
        for version in "12":
            image = hosts.publish("shop:latest", version, shell_layer(hosts.files), data_layer(hosts.files, options.scaled(100)))
            hosts.up("shop", {"web": service(image=image.name, volumes=["data:/data"])})
        hosts.type("project set shop --points every=15m --failover auto --max-loss 20m --wait 10s")
        hosts.set_registry(is_up=has_registry)
        times = [time_failover(hosts) for _ in range(FAILOVER_ROUNDS)]
        hosts.prune()
        rollback_s = seconds(lambda: hosts.type("rollback shop"))
        same(list(hosts.versions("shop").values()), ["1"])
        shown = ", ".join(f"{it:.1f}" for it in times)
        report(f"registry {'up' if has_registry else 'down'}: failovers in {shown} s; rollback in {rollback_s:.1f} s")
        return statistics.median(times)


def failover(options: Options) -> None:
    """automatic failover and rollback after `docker image prune -a`, without and with the registry"""
    delay = median_failover_s(options, has_registry=False) - median_failover_s(options, has_registry=True)
    require(delay <= FAILOVER_NOISE_S, f"a failover takes {delay:.1f} s longer without the registry")


def disk(options: Options) -> None:
    """50 deploys of 200 MB on disks of 12 GiB; every fifth is a build"""
    mib = options.scaled(DEPLOY_MIB)
    with image_hosts(options.longshore, options.kinds(2, "modern", "system"), options.scaled(DISK_GIB)) as hosts:
        own = [hosts.publish(f"own:{version}", version) for version in "12"]
        at_once(lambda number: hosts.docker(number, "pull", own[0].name), hosts.numbers)
        hosts.type(f"pull {own[1].name}")
        base, versions = hosts.publish("base:1", "base"), {}
        used: dict[int, list[float]] = {number: [] for number in hosts.numbers}
        for deploy in range(1, DEPLOYS + 1):
            if deploy % 5:
                image = hosts.publish("shop:latest", str(deploy), *base.layers, new := data_layer(hosts.files, mib))
                hosts.up("shop", {"web": service(image=image.name)}, "--on p1")
                # This takes it from the registry too.
                os.truncate(new.file, 0)
            else:
                build = hosts.build("shop", base.name, f"head -c {mib * MIB} /dev/urandom >/data-{deploy}")
                hosts.up("shop", {"web": service(build=build)})
            versions[deploy] = hosts.versions("shop")
            for number, shares in used.items():
                usage = shutil.disk_usage(hosts.host_folder(number))
                shares.append(usage.used / usage.total)
            if deploy % KEPT_DEPLOYS == 0:
                report(
                    f"up to deploy {deploy}: at most {', '.join(f'{max(it[-KEPT_DEPLOYS:]):.0%}' for it in used.values())} used"
                )
        for image in own:
            require_everywhere(hosts, image)
        hosts.set_registry(is_up=False)
        hosts.prune()
        hosts.type(f"rollback shop {(oldest := DEPLOYS - KEPT_DEPLOYS + 1)}")
        same(hosts.versions("shop"), versions[oldest])
        report(f"the user's images have stayed; the rollback to deploy {oldest} works after a prune, without the registry")
        for number, shares in used.items():
            first_ten = shares[KEPT_DEPLOYS] - shares[0]
            last_ten = max(shares[-KEPT_DEPLOYS:]) - max(shares[:-KEPT_DEPLOYS])
            require(last_ten < first_ten / 5 and max(shares) < 0.95, f"the disk of p{number} keeps filling")


def memory(options: Options) -> None:
    """peak resident memory while an image of 10 GiB is exported, sent, loaded and pushed; needs 40 GB of disk"""
    with image_hosts(options.longshore, options.kinds(2, "classic", "modern")) as hosts:
        # One layer is too large for the size field of a plain tar header.
        layers = [data_layer(hosts.files, options.scaled(mib), random_share=0.1) for mib in (8192, 1024, 1024)]
        image = hosts.publish("huge:1", "1", shell_layer(hosts.files), *layers)
        report(f"idle nodes: {', '.join(f'{peak_mib(node.pid):.0f}' for node in hosts.nodes.values())} MiB")
        hosts.up("huge", {"web": service(image=image.name)}, "--on p1 --detach")
        deadline = time.monotonic() + LONG_S
        while not (hosts.view("ls huge") or {}).get("standby") or not hosts.has(2, image):
            require(time.monotonic() < deadline, "the standby has not got the image")
            time.sleep(5)
        hosts.up("huge", {"web": service(2, image=image.name)})
        same((hosts.versions("huge"), hosts.pullers(image)), ({1: "1", 2: "1"}, {1}))
        peaks = {"exports and sends": peak_mib(hosts.nodes[1].pid), "fetches and loads": peak_mib(hosts.nodes[2].pid)}
        # Another fleet, which lacks the layers.
        with image_hosts(options.longshore, options.kinds(1, "modern")) as other:
            words = f"--data-dir {other.folder}/1 image push {image.name} --archive {hosts.archive(image)}"
            _, status, usage = os.wait4(other.spawn("push", options.longshore, *words.split()).pid, 0)
            require(status == 0, (other.folder / "push.log").read_text())
            peaks |= {"pushes": usage.ru_maxrss / 1024, "takes the push": peak_mib(other.nodes[1].pid)}
        for what, mib in peaks.items():
            report(f"the process that {what}: {mib:.0f} MiB")
        require(max(peaks.values()) < 128, "the target is 128 MiB")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baseline-s", type=float, help="the result of an earlier run of `baseline`")
    run_parts(parser, Options(), (registry, baseline, spread, layer, line, pushed, pulled, failover, disk, memory))
