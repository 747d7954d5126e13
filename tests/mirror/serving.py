"""The processes of a copy under load: kills, upgrades, stalls, ends and growth."""

import contextlib
import mmap
import os
import random
import shutil
import signal
import subprocess
import time
from pathlib import Path

from checks import same, says
from copies import MIB, Pair, children_of, signal_all, until
from load import Load

CHUNK = 64 << 10


def overwrite(path, offsets):
    with open(path, "r+b") as file:
        for offset in offsets:
            file.seek(offset)
            file.write(os.urandom(4096))
        file.flush()
        os.fsync(file.fileno())


def changed_chunks(pair):
    with open(pair.home.image, "rb") as home, open(pair.mirror.image, "rb") as mirror:
        return sum(home.read(CHUNK) != mirror.read(CHUNK) for _ in range(pair.size // CHUNK))


def check_mirror_has_every_synced_write_after_a_failover(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        with Load(pair.home.files, scene.seed) as load:
            until("many syncs", lambda: load.syncs() > 100)
        pair.fail_over()
        load.verify(pair.home.files)

        pair.mirror.start()
        pair.reuse_old_home()
        pair.stop_and_compare()


def check_unsynced_file_reaches_the_mirror(scene):
    """Linux would keep it in the page cache for half a minute."""
    with Pair(scene.longshore, scene.folder()) as pair:
        content = os.urandom(4096)
        (pair.home.files / "upload").write_bytes(content)
        for _ in range(3):
            # The home's file system sends no flush by itself within that time.
            flushes = pair.home.look()["flushes"]
            until("a flush", lambda seen=flushes: pair.home.look()["flushes"] > seen, limit_s=4)
        pair.fail_over()
        same((pair.home.files / "upload").read_bytes(), content)


def check_killed_servers_fail_no_request(scene):
    """longhorn#1909, #2541."""
    kills, chance = int(os.environ.get("KILLS", 40)), random.Random(scene.seed)
    with Pair(scene.longshore, scene.folder(), "automatic") as pair:
        with Load(pair.home.files, scene.seed) as load:
            for number in range(kills):
                # Each fourth time, the mirror's too.
                for copy in (pair.home, pair.mirror)[: 1 + (number % 4 == 3)]:
                    process = copy.server()
                    time.sleep(chance.uniform(0, 0.02))
                    os.kill(process, signal.SIGKILL)
                    until("another server", lambda copy=copy, process=process: copy.server() != process)
                load.until_progress()
        pair.until_in_sync()
        pair.fail_over()
        load.verify(pair.home.files)
    return f"{kills} kills of the home's server, {load.syncs()} syncs, longest wait {load.longest_s():.2f} s"


def check_upgrade_keeps_the_mount(scene):
    folder = scene.folder()
    program = Path(shutil.copy(scene.longshore, folder / "longshore"))
    with Pair(str(program), folder, "automatic") as pair:
        with Load(pair.home.files, scene.seed) as load:
            Path(shutil.copy(program, folder / "new")).rename(program)
            for copy in (pair.mirror, pair.home):
                old = copy.order("restart")["process"]
                until("the new server", lambda copy=copy, old=old: copy.server() != old)
                assert program.samefile(f"/proc/{copy.server()}/exe")
                load.until_progress()

            # A package that is removed, or broken.
            for script in (None, "exit 1", "exit 0"):
                program.unlink(missing_ok=True)
                if script:
                    program.write_text(f"#!/bin/sh\n{script}\n")
                    program.chmod(0o755)
                os.kill(pair.home.server(), signal.SIGKILL)
                load.until_progress()
        load.verify(pair.home.files)
        pair.stop_and_compare()
    return f"longest wait {load.longest_s():.2f} s"


def check_frozen_server_is_replaced(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        with Load(pair.home.files, scene.seed) as load:
            frozen = pair.home.server()
            os.kill(frozen, signal.SIGSTOP)
            until("the frozen server to end", lambda: frozen not in pair.home.processes())
            load.until_progress()
        pair.stop_and_compare()


def check_home_goes_on_without_a_silent_mirror(scene):
    stalls = []
    for mode in ("manual", "automatic"):
        with Pair(scene.longshore, scene.folder(), mode) as pair:
            with Load(pair.home.files, scene.seed) as load:
                silent = pair.mirror.processes()
                signal_all(silent, signal.SIGSTOP)
                until("the record to say so", lambda: not pair.record["in_sync"])
                load.until_progress()
                says(pair.home.log.read_text(), "not mirrored")
                signal_all(silent, signal.SIGCONT)
                pair.until_in_sync()
            pair.fail_over()
            load.verify(pair.home.files)
        stalls.append(load.longest_s())
    assert "LONGSHORE_MEASURE" not in os.environ or max(stalls) <= 3, stalls
    return f"longest waits {stalls[0]:.2f} and {stalls[1]:.2f} s"


def open_loop_devices(copy):
    files = (file.readlink() for process in copy.processes() for file in Path(f"/proc/{process}/fd").iterdir())
    return {file for file in files if file.match("/dev/loop[0-9]*")}


def check_stalled_view_holds_up_no_other_image(scene):
    """It keeps other programs from the first free loop device, so no other test may run beside it."""
    folder = scene.folder()
    (folder / "other").mkdir()
    with Pair(scene.longshore, folder, "automatic") as stalled:
        stalled.has_majority = False
        signal_all(stalled.mirror.processes(), signal.SIGSTOP)
        (stalled.home.files / "note").write_text("for the next sync")
        until("a sync to wait", lambda: "the mirror is silent" in stalled.home.log.read_text())
        stalled.home.order({"take_view": {"id": 1}})
        until("the view to take a device", lambda: len(open_loop_devices(stalled.home)) == 2)

        with Pair(scene.longshore, folder / "other"):
            assert not stalled.home.look()["view"]["is_mounted"], "the view has not stalled"


def check_catch_up_sends_only_what_has_changed(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        data = pair.home.files / "data"
        data.write_bytes(os.urandom(64 * MIB))
        # An orderly end makes the mirror confirm all of it.
        pair.stop_and_compare()
        for copy in (pair.mirror, pair.home):
            copy.start()
        pair.home.mount()

        pair.mirror.kill()
        pair.mirror.reap()
        overwrite(data, random.Random(scene.seed).sample(range(0, 64 * MIB, CHUNK), 200))
        changed, before = changed_chunks(pair), pair.home.status()["resent_bytes"]
        pair.mirror.start()
        pair.until_in_sync()
        sent = (pair.home.status()["resent_bytes"] - before) // CHUNK
        assert 200 <= changed <= sent + 2 <= 2 * changed, (changed, sent)
        pair.stop_and_compare()
    return f"{sent} chunks for {changed} changed ones"


def check_orderly_end_loses_nothing_and_needs_no_comparison(scene):
    with Pair(scene.longshore, scene.folder(), "automatic") as pair:
        (pair.home.files / "unsynced").write_text("kept")
        # As systemd and Ctrl-C do it: to all processes at once.
        signal_all(pair.home.processes(), signal.SIGTERM)
        pair.home.stop()
        assert not pair.home.files.exists()

        record = pair.record
        pair.home.start()
        pair.home.mount()
        same((pair.home.files / "unsynced").read_text(), "kept")
        # Without a clean mark, the home would have had to commit `Behind` before it mounted.
        same(pair.record, record)

        pair.mirror.kill()
        (pair.home.files / "unsynced").write_text("alone")
        pair.home.stop()
        pair.home.start()
        pair.home.mount()
        same((pair.home.files / "unsynced").read_text(), "alone")


def check_end_waits_for_the_last_user(scene):
    """A container keeps the file system after its mount point is gone."""
    with Pair(scene.longshore, scene.folder()) as pair:
        command = ["sh", "-c", "read line; echo late >file"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, cwd=pair.home.files) as user:
            pair.home.order("stop")
            until("the unmount", lambda: not os.path.ismount(pair.home.files))
            assert pair.home.keeper.poll() is None
        same(user.returncode, 0)
        pair.home.stop()
        pair.promote()
        pair.home.mount()
        same((pair.home.files / "file").read_text(), "late\n")


def check_killed_keeper_leaves_nothing_hanging(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        (pair.home.files / "file").write_text("synced")
        subprocess.run(["sync", pair.home.files / "file"], check=True)
        children = children_of(pair.home.keeper.pid)
        pair.home.keeper.kill()
        pair.home.keeper.wait()
        # The link may lead into the dead mount, so it is not followed.
        until("the children to end", lambda: not any(os.path.lexists(f"/proc/{child}/fd/0") for child in children))
        written = subprocess.run(["dd", "if=/dev/zero", f"of={pair.home.files}/more", "count=1", "conv=fsync"], timeout=60)
        assert written.returncode != 0

        # The next keeper removes the dead mount.
        pair.home.start()
        pair.home.mount()
        same((pair.home.files / "file").read_text(), "synced")
        pair.stop_and_compare()


def check_killed_mounter_ends_the_mount(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        (pair.home.files / "file").write_text("unsynced")
        (mounter,) = set(children_of(pair.home.keeper.pid)) - {pair.home.server()}
        os.kill(mounter, signal.SIGKILL)
        until("the unmount", lambda: pair.home.files not in pair.home.folder.iterdir())
        says(pair.home.mount_failure(), "the process that syncs it has ended")
        pair.home.stop()
        pair.home.start()
        pair.home.mount()
        same((pair.home.files / "file").read_text(), "unsynced")


def check_old_file_system_stays_cut_off_after_a_failover_and_back(scene):
    """A container can hold on to it, and would write its stale metadata over the newer data."""
    with Pair(scene.longshore, scene.folder()) as pair:
        (pair.home.files / "file").write_bytes(bytes(4096))
        subprocess.run(["sync", "--file-system", pair.home.files], check=True)
        with open(pair.home.files / "file", "rb", 0, opener=lambda path, flags: os.open(path, flags | os.O_DIRECT)) as held:
            pair.promote()
            pair.reuse_old_home()
            pair.until_in_sync()
            pair.promote()
            os.kill(pair.home.server(), signal.SIGKILL)
            pair.home.mount_failure()
            with contextlib.suppress(OSError):
                held.readinto(mmap.mmap(-1, 4096))
                raise AssertionError("the old file system still reaches the image")


def check_image_grows_on_both_hosts(scene):
    """Without CAP_SYS_RESOURCE, ext4 grows at the next mount. tests/mirror-vm has that capability."""
    with Pair(scene.longshore, scene.folder()) as pair:
        content = os.urandom(150 * MIB)
        (pair.home.files / "large").write_bytes(content)
        until("the mirror to grow", lambda: pair.mirror.status()["size"] > pair.size)
        pair.home.stop()
        pair.home.start()
        pair.home.mount()
        (pair.home.files / "more").write_bytes(content[: 60 * MIB])
        pair.stop_and_compare()

        pair.mirror.start()
        pair.promote()
        pair.home.mount()
        assert (pair.home.files / "large").read_bytes() == content
