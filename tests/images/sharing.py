"""An image is pulled, built or pushed once, and runs on each kind of engine."""

import os
import re
import shutil
from datetime import datetime, timedelta

from checks import eventually, same, says
from image_hosts import at_once, service
from layers import MIB, data_layer, shell_layer, version_layer

CONTAINERD, CLASSIC = 1, 2


def everywhere(hosts, version):
    return dict.fromkeys(hosts.numbers, version)


def set_up(hosts):
    stores = ["snapshotter" in hosts.docker(number, "info", "--format", "{{.DriverStatus}}") for number in hosts.numbers]
    same(stores[:2], [True, False])
    hosts.laptop = hosts.add_engine()


def check_what_one_engine_has_pulled_or_built_runs_on_the_others(hosts):
    def spread_from(source):
        project, twice = f"from{source}", version_layer(hosts.files, "hidden")
        image = hosts.publish(f"{project}:1", project, twice, shell_layer(hosts.files), twice)
        build = hosts.build(project, hosts.publish(f"base{source}:1", "base").name)
        for replicas in (1, 3):
            services = {"web": service(replicas, image=image.name), "app": service(replicas, build=build)}
            hosts.up(project, services, f"--on p{source}")
            assert hosts.copies(project) >= 2, "the deploy has ended with one copy"
        same(hosts.versions(project), everywhere(hosts, project))
        built = hosts.versions(project, "app")
        same(built, everywhere(hosts, built[source]))
        same((hosts.pullers(image), set(hosts.served(f"base{source}/blobs"))), ({source}, {source}))
        same(sorted(it["origin"] for it in hosts.records(project)), ["built", "pulled"])
        says(str([it["needed_by"] for it in hosts.records(project)]), project)

    at_once(spread_from, hosts.numbers)


def check_registry_sends_each_layer_once_and_hosts_get_only_new_ones(hosts):
    base = [shell_layer(hosts.files), data_layer(hosts.files, 4)]
    for version in "12":
        # The tag moves, so the record of its last pull must not answer for it.
        image, before = hosts.publish("moving:latest", version, *base), hosts.received()
        hosts.type(f"pull {image.name}")
        received = hosts.received() - before
        for number in hosts.numbers:
            says(hosts.docker(number, "inspect", "--format", "{{.RootFS.Layers}}", image.name), image.layers[-1].diff_id)
    assert image.size <= hosts.served("moving").total() <= 1.05 * image.size, hosts.served("moving")
    assert max(received.values()) < 2 * MIB, received


def check_new_project_starts_before_its_large_image_is_exported(hosts):
    image = hosts.publish("starter:1", "1", shell_layer(hosts.files), data_layer(hosts.files, 33))
    hosts.up("starter", {"web": service(image=image.name)}, f"--on p{CONTAINERD}")
    assert hosts.copies("starter") >= 2, "the deploy has ended with one copy"

    log = (hosts.folder / f"{CONTAINERD}.log").read_text()
    [(stored, export_ms)] = re.findall(r"^(\S+) .* stored an image image=\S*/starter\S* .* ms=(\d+)", log, re.MULTILINE)
    export_began = datetime.fromisoformat(stored) - timedelta(milliseconds=int(export_ms))
    started = hosts.ask_engine(CONTAINERD, "/containers/starter-web/json")["State"]["StartedAt"]
    assert datetime.fromisoformat(started) < export_began, (started, export_began)


def check_export_without_blobs_makes_another_host_the_source(hosts):
    """moby/moby#49473: a containerd store skips a layer that it has in other bytes, and then cannot export the image."""
    base = shell_layer(hosts.files)
    hosts.docker(CLASSIC, "pull", first := hosts.publish("plain:1", "1", base).name)
    hosts.docker(CLASSIC, "save", "--output", plain := str(hosts.files / "plain.tar"), first)
    hosts.docker(CONTAINERD, "load", "--input", plain)
    successor = hosts.publish("successor:1", "2", base)
    hosts.up("successor", {"web": service(image=successor.name, volumes=["data:/data"])}, f"--on p{CONTAINERD}")
    hosts.until_copied("successor")
    # An engine without that bug has fetched the layer.
    is_complete = CONTAINERD in hosts.served(base.file.name)
    same(len(hosts.pullers(successor)), 1 if is_complete else 2)
    hosts.type(f"pull {successor.name}")
    same(hosts.versions("successor"), {CONTAINERD: "2"})
    assert all(hosts.has(number, successor) for number in hosts.numbers if number != CONTAINERD)
    same(len(hosts.pullers(successor)), 1 if is_complete else 2)
    return "this engine exports all blobs" if is_complete else None


def check_push_reads_the_archive_of_each_engine(hosts):
    def push_from(engine):
        twice = version_layer(hosts.files, "hidden")
        hosts.load(engine, image := hosts.image(f"saved{engine}:1", str(engine), twice, shell_layer(hosts.files), twice))
        hosts.type_beside(engine, f"image push {image.name}")
        hosts.type(f"pull {image.name}")
        assert all(hosts.has(number, image) for number in hosts.numbers)

    at_once(push_from, hosts.numbers)


def check_second_push_sends_one_layer_and_changes_nothing_that_runs(hosts):
    base, services = [shell_layer(hosts.files), data_layer(hosts.files, 1)], {"web": service(image="shop:dev")}

    def push(version):
        hosts.load(hosts.laptop, hosts.image("shop:dev", version, *base))
        hosts.uplink.sent.clear()
        hosts.type_beside(hosts.laptop, "image push shop:dev")
        assert hosts.copies("shop") >= 2, "the push has ended with one copy"
        return sum(hosts.uplink.sent)

    assert push("1") > MIB
    hosts.up("shop", services, "--on p3")
    assert push("2") < MIB / 2
    hosts.docker(3, "rm", "--force", *hosts.running(3, "shop", "web"))
    same(eventually(lambda: hosts.versions("shop")), {3: "1"})
    hosts.up("shop", services)
    same(hosts.versions("shop"), {3: "2"})


def check_push_of_a_large_image_reads_only_new_layers_from_containerd(hosts):
    base = [shell_layer(hosts.files), data_layer(hosts.files, 65)]
    (programs := hosts.folder / "without-save").mkdir()
    (programs / "docker").write_text(f'#!/bin/sh\n[ "$1" != save ] && exec {shutil.which("docker")} "$@"\n')
    (programs / "docker").chmod(0o755)

    def push(version, *variables):
        hosts.load(CONTAINERD, image := hosts.image("big:dev", version, *base))
        said = hosts.type_beside(CONTAINERD, "image push big:dev", *variables)
        assert "longshore-push" not in hosts.docker(CONTAINERD, "images")
        hosts.type(f"pull --on p{CLASSIC} big:dev")
        assert hosts.has(CLASSIC, image)
        return said

    without_save = f"PATH={programs}:{os.environ['PATH']}"
    push("1", without_save)
    says(push("2", without_save), "sent 1 of 3 layers")
    # This engine has another loopback, as in a virtual machine.
    says(push("3", f"DOCKER_HOST={hosts.engines[CONTAINERD - 1]}", *hosts.within(CLASSIC)), "sent 1 of 3 layers")


def check_pushed_name_hides_the_registry_until_it_is_removed(hosts):
    services = {"web": service(image=(name := hosts.publish("hidden:1", "published").name))}
    hosts.push(hosts.image(name, "pushed"))
    says(hosts.up("shop", services), "hides the one in its registry", f"longshore image rm {name}")
    same(hosts.versions("shop"), {3: "pushed"})
    hosts.type(f"image rm {name}")
    hosts.up("shop", services)
    same(hosts.versions("shop"), {3: "published"})


def check_build_starts_from_the_pushed_image_and_asks_no_registry(hosts):
    hosts.push(hosts.image(name := hosts.publish("own:1", "published").name, "pushed"))
    build = hosts.build("derived", name, "busybox grep pushed /version")
    hosts.up("derived", {"web": service(build=build)}, f"--on p{CONTAINERD}")
    same(hosts.served("/v2/own/").total(), 0)


def check_laptop_builds_for_the_hosts(hosts):
    hosts.load(hosts.laptop, base := hosts.image("only-on-the-laptop:1", "base"))
    file = hosts.compose_file("local", {"web": service(build=hosts.build("local", base.name))})
    hosts.type_beside(hosts.laptop, f"up -f {file} --build local --on p2")
    assert hosts.versions("local")[2] != "base"
    containers = hosts.running(2, "local", "web")
    hosts.type_beside(hosts.laptop, f"up -f {file} --build local")
    same(hosts.running(2, "local", "web"), containers)


def check_failed_build_is_no_stored_image(hosts):
    build = hosts.build("local", hosts.publish("broken:1", "base").name, "exit 3")
    says(hosts.up("local", {"web": service(build=build)}, code=1), "exit 3", "rolled back")
    eventually(lambda: [it["origin"] for it in hosts.records("local-web")] == ["pushed"], limit_s=10)


def check_only_unneeded_images_can_be_removed(hosts):
    for version in "12":
        hosts.push(hosts.image("spare:1", version))
    says(hosts.type("image prune --dry-run"), "spare")
    same(len(hosts.records("spare")), 2)
    needed = {it["key"] for it in hosts.records("") if it["needed_by"]}
    hosts.type("image prune")
    same(len(hosts.records("spare")), 1)
    assert needed <= {it["key"] for it in hosts.records("")}
    hosts.type("image rm spare:1")
    same(hosts.records("spare"), [])
    says(hosts.type(f"image rm {hosts.registry}/from1:1", code=1), "from1", "need")
    eventually(lambda: hosts.type("audit ls").count("spare") >= 3)


def check_nobody_can_set_the_tag_that_stands_for_a_digest(hosts):
    forged = f"shop:longshore-{'0' * 64}"
    context = hosts.build("forged", "shop:dev")["context"]
    for line in (f"tag shop:dev {forged}", f"build --tag {forged} {context}"):
        says(hosts.type(line, code=2), "longshore-")
    says(hosts.push(hosts.image(forged, "1"), code=2), "longshore-")
