"""What people and disks do to a copy. Each is named, the data stays whole, and no doubtful copy is promoted."""

import contextlib
import os
import shutil
import subprocess

from checks import same, says
from copies import MIB, Copy, Pair, until

ROWS = "rows that were synced\n"


def write_rows(copy, text=ROWS):
    (copy.files / "rows").write_text(text)
    subprocess.run(["sync", "--file-system", copy.files], check=True)


def until_doubted(copy, doubt):
    until(f"the doubt {doubt}", lambda: copy.status()["doubt"] == doubt)


def restart(pair):
    pair.stop_and_compare()
    pair.mirror.start()
    pair.home.start()
    pair.home.mount()


def flip_byte(path, offset):
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)[0]
        os.pwrite(file.fileno(), bytes([byte ^ 1]), offset)
        os.fsync(file.fileno())


@contextlib.contextmanager
def mounted(folder, *arguments):
    folder.mkdir()
    subprocess.run(["mount", *arguments, folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def small_disk(folder, size_mib):
    with open(image := folder.with_suffix(".disk"), "wb") as file:
        file.truncate(size_mib * MIB)
    subprocess.run(["mkfs.ext4", "-q", "-m", "0", image], check=True)
    return mounted(folder, "-o", "loop", image)


def check_missing_fuse_is_named(scene):
    folder = scene.folder()
    with Pair(scene.longshore, folder) as pair:
        pair.mirror.stop()
        without_devices = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none /dev && exec "$@"', "-"]
        ended = subprocess.run([*without_devices, *pair.mirror.command()], capture_output=True, text=True, timeout=60)
        same(ended.returncode, 1)
        says(ended.stderr, "cannot open /dev/fuse", "modprobe fuse")


def check_copy_is_created_and_served_once(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        write_rows(pair.home)
        says(pair.home.create(pair.record).stderr, "it exists, and may have data")
        second = subprocess.run(pair.home.command(), capture_output=True, text=True, timeout=60)
        says(second.stderr, "another process serves the copy")
        same((pair.home.files / "rows").read_text(), ROWS)

        # What an interrupted `create` has left does not count as a copy.
        third = Copy(scene.longshore, 3, pair.folder / "copy-3", pair.home.links, pair.folder / "copy-3.log")
        (pair.folder / "copy-3.new").mkdir()
        (pair.folder / "copy-3.new/image").write_text("half")
        same(third.create(pair.record).returncode, 0)
        assert not (pair.folder / "copy-3.new").exists()


def check_senseless_orders_disturb_nothing(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        process = pair.home.server()
        for line in (b"\n", b"\xff\x00\n", b'"unmount"\n', b'{"grow":{"size":-1}}\n', b"[" * 4000 + b"\n"):
            says(pair.home.send(line)["refusal"], "not understood")
        with contextlib.suppress(ConnectionError):
            says(pair.home.send(b" " * (16 * MIB))["refusal"], "not understood")
        for size in (pair.size + 1, 1 << 62):
            says(pair.home.attempt({"grow": {"size": size}})["refusal"], "cannot grow")
        says(pair.home.attempt({"seal": {"version": pair.record["version"]}})["refusal"], "not the mirror")
        same(pair.home.server(), process)
        pair.stop_and_compare()


def check_full_disks_are_named(scene):
    """longhorn#10718."""
    folder = scene.folder()
    with (
        small_disk(folder / "a", 1100) as first,
        small_disk(folder / "b", 640) as second,
        Pair(scene.longshore, folder, disks=[first, second]) as pair,
    ):
        third = Copy(scene.longshore, 3, second / "copy-3", pair.home.links, folder / "copy-3.log")
        says(third.create(pair.record).stderr, "needs 257 MiB more", "free some space")
        same(sorted(os.listdir(second)), ["copy-2", "lost+found"])

        says(pair.home.attempt({"grow": {"size": 1024 * MIB}})["refusal"], "cannot grow", "free some space")
        pair.home.order({"grow": {"size": 512 * MIB}})
        until("the mirror to refuse", lambda: pair.home.status()["trouble"] == {"refused": "no_space"})

        # The image is preallocated, so a host that is full fails no write.
        subprocess.run(["dd", "if=/dev/zero", f"of={first}/filler", "bs=1M"], capture_output=True)
        (pair.home.files / "large").write_bytes(os.urandom(32 * MIB))
        write_rows(pair.home)
        says(pair.home.log.read_text(), "no room for the image")


def check_deleted_image_is_named(scene):
    """longhorn#1615."""
    with Pair(scene.longshore, scene.folder(), "automatic") as pair:
        write_rows(pair.home)
        pair.home.image.unlink()
        until_doubted(pair.home, "deleted")
        says(pair.home.mount_failure(), "deleted or replaced")
        pair.home.stop()
        says(subprocess.run(pair.home.command(), capture_output=True, text=True).stderr, "image: the file is missing")
        pair.promote()
        pair.home.mount()
        same((pair.home.files / "rows").read_text(), ROWS)

    with Pair(scene.longshore, scene.folder(), "automatic") as pair:
        pair.mirror.image.unlink()
        says(pair.seal(), "deleted or replaced")
        write_rows(pair.home)


def check_mirror_that_was_set_back_is_not_promoted(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        old = shutil.copy(pair.mirror.image, pair.folder / "old")
        write_rows(pair.home)
        pair.stop_and_compare()
        shutil.copy(old, pair.mirror.image)

        pair.mirror.start()
        says(pair.seal(), "set back")
        # The home repairs it.
        pair.home.start()
        pair.home.mount()
        until_doubted(pair.mirror, None)
        pair.stop_and_compare()
        os.unlink(old)


def check_home_that_was_set_back_does_not_overwrite_its_mirror(scene):
    with Pair(scene.longshore, scene.folder(), "automatic") as pair:
        pair.home.stop()
        old = shutil.copytree(pair.home.folder, pair.folder / "old", ignore=shutil.ignore_patterns("*.sock"))
        pair.home.start()
        pair.home.mount()
        write_rows(pair.home)
        pair.home.stop()
        shutil.copytree(old, pair.home.folder, dirs_exist_ok=True)

        pair.home.start()
        pair.home.order("mount")
        until_doubted(pair.home, "set_back")
        assert not os.path.ismount(pair.home.files)
        pair.promote()
        pair.home.mount()
        same((pair.home.files / "rows").read_text(), ROWS)


def check_image_can_be_read_without_longshore(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        write_rows(pair.home)
        pair.stop_and_compare()
        same(subprocess.run(["debugfs", "-R", "cat /rows", pair.mirror.image], capture_output=True, text=True).stdout, ROWS)
        with mounted(pair.folder / "by-hand", "-o", "loop,ro", pair.mirror.image) as by_hand:
            same((by_hand / "rows").read_text(), ROWS)
            pair.mirror.start()
            same(pair.seal(), None)


def check_mirror_that_was_mounted_by_hand_is_not_promoted(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        write_rows(pair.home)
        pair.home.stop()
        with mounted(pair.folder / "by-hand", "-o", "loop", pair.mirror.image) as by_hand:
            says(pair.seal(), "is mounted by hand")
            (by_hand / "rows").write_text("changed")
        until("the loop device to go", lambda: "was mounted or repaired by hand" in pair.seal())

        pair.home.start()
        pair.home.mount()
        until_doubted(pair.mirror, None)
        pair.until_in_sync()
        pair.fail_over()
        same((pair.home.files / "rows").read_text(), ROWS)


def check_flipped_bit_is_named_and_both_versions_stay(scene):
    """longhorn#1298."""
    with Pair(scene.longshore, scene.folder()) as pair:
        restart(pair)
        offset = 3 * MIB
        flip_byte(pair.mirror.image, offset + 17)
        pair.home.order("check")
        until_doubted(pair.mirror, {"differs": {"offset": offset}})
        until("the record to say so", lambda: not pair.record["in_sync"])
        write_rows(pair.home)
        says(pair.seal(), f"differs from the other copy near byte {offset}")
        with open(pair.home.image, "rb") as home, open(pair.mirror.image, "rb") as mirror:
            assert os.pread(home.fileno(), 1, offset + 17) != os.pread(mirror.fileno(), 1, offset + 17)


def check_image_that_does_not_mount_is_not_formatted(scene):
    """longhorn#6472."""
    with Pair(scene.longshore, scene.folder()) as pair:
        write_rows(pair.home)
        pair.home.stop()
        magic = 1024 + 0x38
        flip_byte(pair.home.image, magic)
        pair.home.start()
        says(pair.home.mount_outcome()["why"], "cannot mount the image", "nothing was formatted")
        pair.home.stop()

        flip_byte(pair.home.image, magic)
        pair.home.start()
        pair.home.mount()
        same((pair.home.files / "rows").read_text(), ROWS)


def check_damage_that_ext4_finds_stops_the_mount(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        device = subprocess.check_output(["findmnt", "-no", "SOURCE", pair.home.files], text=True).strip()
        with open(f"/sys/fs/ext4/{os.path.basename(device)}/trigger_fs_error", "w") as trigger:
            trigger.write("a test")
        until("the mount to fail", lambda: pair.home.look()["mount"]["state"] == "failed")
        says(pair.home.look()["mount"]["why"], "ext4 reports damage", "both images stay")
