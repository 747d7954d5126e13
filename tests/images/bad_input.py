"""Bad archives, damaged blobs, full disks and dying hosts. No container is created from a bad image."""

import contextlib
import dataclasses
import os
import re
import tarfile

from checks import eventually, same, says
from faults import full_disk, killed_node
from image_hosts import DISK_FLOOR_MIB, at_once, service
from layers import ARCHITECTURE, MIB, Image, Layer, data_layer, header, shell_layer, version_layer, write_archive, write_layer

DISK_GIB = 1


def blobs(hosts, number):
    return set((hosts.folder / str(number) / "layers").glob("*.blob"))


def stored(hosts, name):
    """Pushes an image. Returns it, and each host's blob of its first layer."""
    before = blobs(hosts, 1)
    hosts.push(image := hosts.image(f"{name}:1", name))
    hosts.until_copied(name)
    largest = max(blobs(hosts, 1) - before, key=lambda blob: blob.stat().st_size)
    return image, {number: hosts.folder / str(number) / "layers" / largest.name for number in hosts.numbers}


def damage(blob):
    with open(blob, "r+b") as file:
        file.seek(blob.stat().st_size // 2)
        file.write(os.urandom(16))


def runs(hosts, number, image):
    says(hosts.type(f"run --rm -i --network none --on p{number} {image.name} cat /version"), image.name.split(":")[0] + "\n")


def does_not_run(hosts, number, image):
    """Returns the error of its first attempt."""
    name = f"{image.name.split(':')[0]}-{number}"
    operation = hosts.view(f"run --detach --name {name} --network none --on p{number} {image.name}")["id"]
    error = eventually(lambda: hosts.view(f"op inspect {operation}")["sub_operations"][0].get("error"))
    hosts.attempt_on(1, "op", "cancel", operation)
    same(hosts.docker(number, "ps", "--all", "--quiet", "--filter", f"name={name}"), "")
    return error


def check_bad_archives_are_refused(hosts):
    layer, other = version_layer(hosts.files, "1"), version_layer(hosts.files, "2")
    image = Image("refused:1", [layer])
    good = image.entries(["layer"])
    # The links lead to the right bytes, so a reader that follows them would succeed.
    outside = f"../{hosts.files.name}/{layer.file.name}"
    cases = {
        "false": (good | {"layer": other.file}, layer.short_id),
        "short": (good | {"layer": layer.file.read_bytes()[:-600]}, layer.short_id),
        "missing": ({name: it for name, it in good.items() if name != "layer"}, layer.short_id),
        "absolute": (good | {"layer": header("layer", kind=tarfile.SYMTYPE, target=str(layer.file))}, "link"),
        "relative": (good | {"layer": header("layer", kind=tarfile.SYMTYPE, target=outside)}, "link"),
        "hard": (good | {"layer": header("layer", kind=tarfile.LNKTYPE, target=str(layer.file))}, "link"),
        "parent": (image.entries(["../escaped"]), ".."),
        "garbled": (good | {"config.json": b"{"}, "configuration"),
    }
    before = blobs(hosts, 1)
    for name, (entries, complaint) in cases.items():
        archive = write_archive(hosts.files / f"{name}.tar", entries)
        says(hosts.type(f"image push {image.name} --archive {archive}", code=2), complaint)
    same((hosts.records(image.name), blobs(hosts, 1)), ([], before))
    assert not (hosts.folder / "escaped").exists()
    hosts.push(image)


def check_layer_that_inflates_past_its_limit_is_refused(hosts):
    # A zstd frame (RFC 8878), and a block that repeats a zero for 128 KiB. The limit is a quarter of the disk.
    frame, block, last_block = bytes.fromhex("28b52ffd0058"), bytes.fromhex("02001000"), bytes.fromhex("010000")
    (file := hosts.files / "inflating").write_bytes(frame + block * 8192 * DISK_GIB + last_block)
    layer, before = Layer(file, f"sha256:{'ab' * 32}"), blobs(hosts, 1)
    says(hosts.push(Image("inflating:1", [layer]), code=2), "unpacks to more than", layer.short_id, "p1")
    same(blobs(hosts, 1), before)


def check_image_for_another_platform_is_not_run(hosts):
    image = dataclasses.replace(hosts.image("foreign:1", "1"), architecture="s390x")
    says(hosts.push(image, code=2), "s390x", f"--platform linux/{ARCHITECTURE}")
    hosts.type(f"image push {image.name} --archive {hosts.archive(image)} --platform linux/s390x")
    says(hosts.up("foreign", {"web": service(image=image.name)}, "--on p2", code=1), "p2", f"--platform linux/{ARCHITECTURE}")
    assert not any(hosts.has(number, image) for number in hosts.numbers)


def check_layer_that_no_engine_can_unpack_leaves_no_image(hosts):
    """Its digest is right. Engines answer its load with status 200, and a containerd store lists the image."""
    torn = write_layer(hosts.files, [header("file", MIB).tobuf(), os.urandom(1024)])
    hosts.push(image := hosts.image("torn:1", "1", shell_layer(hosts.files), torn))

    def refuses(number):
        says(does_not_run(hosts, number, image), torn.short_id, f"p{number}")
        assert not hosts.has(number, image)

    at_once(refuses, hosts.numbers)
    says(hosts.up("torn", {"web": service(image=image.name)}, "--on p1", code=1), torn.short_id, "p1")
    same(hosts.docker(1, "ps", "--all", "--quiet", "--filter", "name=torn"), "")
    hosts.type("down torn")


def check_next_node_serves_a_damaged_or_missing_blob_and_the_copy_is_repaired(hosts):
    image, copies = stored(hosts, "repaired")
    damage(copies[1])
    copies[2].unlink()
    at_once(lambda number: runs(hosts, number, image), (1, 2))
    eventually(lambda: copies[1].read_bytes() == copies[2].read_bytes() == copies[3].read_bytes())
    hosts.until_copied("repaired")


def check_damaged_layer_below_a_new_one_is_repaired_soon(hosts):
    image, copies = stored(hosts, "below")
    damage(copies[1])
    # A project with data and no backup has no standby, which would read the layer too.
    successor = hosts.publish("below:2", "2", *image.layers)
    hosts.up("below", {"web": service(image=successor.name, volumes=["data:/data"])}, "--on p1")
    eventually(lambda: copies[1].exists() and copies[1].read_bytes() == copies[2].read_bytes())
    hosts.type("down below")


def check_layer_without_a_good_copy_is_named_and_a_push_restores_it(hosts):
    image, copies = stored(hosts, "lost")
    damage(copies[1])
    damage(copies[2])
    copies[3].unlink()
    at_once(lambda number: says(does_not_run(hosts, number, image), image.layers[0].short_id, f"p{number}"), hosts.numbers)
    assert not any(hosts.has(number, image) for number in hosts.numbers)
    eventually(lambda: hosts.copies("lost") == 0)
    hosts.push(image)
    runs(hosts, 2, image)


def check_full_disk_is_named_and_nothing_stays_broken(hosts):
    spare_mib = DISK_FLOOR_MIB // 2
    hosts.push(large := hosts.image("large:1", "large", shell_layer(hosts.files), data_layer(hosts.files, 2 * spare_mib, 0)))
    late = Image("late:1", [data_layer(hosts.files, 8)])
    with full_disk(hosts, 1, spare_mib * MIB):
        says(hosts.push(late, code=1), late.layers[0].short_id, "p1", "disk")
        says(does_not_run(hosts, 1, large), large.layers[1].short_id, "disk of the engine is full")
    hosts.until_all_are_alive()
    hosts.push(late)
    runs(hosts, 1, large)


def check_one_other_host_pulls_when_the_first_dies_midway(hosts):
    image = hosts.publish("orphan:1", "1", data_layer(hosts.files, 16))
    with contextlib.ExitStack() as slow_link:
        slow_link.enter_context(hosts.limited(None, mbit=4))
        operation = hosts.view(f"pull --detach {image.name}")["id"]
        source = int(eventually(lambda: re.search(r"p(\d) pulls", hosts.type(f"op inspect {operation}")))[1])
        with killed_node(hosts, source):
            slow_link.close()
            eventually(lambda: all(hosts.has(number, image) for number in hosts.alive()))
    same(len(hosts.pullers(image) - {source}), 1)
    hosts.until_all_are_alive()
    # The restarted node resumes its pull, unless its lease ran out while the others pulled.
    eventually(lambda: (hosts.view(f"op inspect {operation}") or {}).get("ended_at_ms"))
    [part] = [part for part in hosts.view(f"op inspect {operation}")["sub_operations"] if part["node"] == f"p{source}"]
    if part["state"] == "succeeded":
        assert hosts.has(source, image)
    else:
        same(part["error"], "its node does not respond")


def check_transfer_shows_its_source_and_outlives_it(hosts):
    image = hosts.image("midway:1", "midway", data_layer(hosts.files, 24))
    with contextlib.ExitStack() as slow_link:
        slow_link.enter_context(hosts.limited(3, mbit=4))
        hosts.push(image)
        # p3 is still fetching its copy. Each layer has its own source, so the bytes tell who sends the large one.
        before = hosts.sent()
        [source] = eventually(lambda: [number for number in (1, 2) if (hosts.sent() - before)[number] > MIB])
        operation = hosts.view(f"pull --detach --on p3 {image.name}")["id"]
        eventually(lambda: f"p3 fetches it from p{source}" in hosts.type(f"op inspect {operation}"))
        with killed_node(hosts, source):
            assert not hosts.has(3, image)
            slow_link.close()
            eventually(lambda: hosts.has(3, image))
            hosts.type(f"op watch {operation}")
