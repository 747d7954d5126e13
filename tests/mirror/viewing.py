"""The frozen view of an image, from which backups read."""

import contextlib
import hashlib
import os
import random
import signal
import subprocess

from checks import same
from copies import MIB, Pair, until
from load import Load


def contents_of(folder):
    return {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in folder.iterdir() if path.is_file()}


def rewrite_files(folder, chance):
    """Overwrites, replaces, deletes and adds files, and syncs."""
    for number in range(60):
        path = folder / f"file-{number}"
        if path.exists() and number % 3 == 0:
            with open(path, "r+b") as file:
                file.write(chance.randbytes(path.stat().st_size // 2))
        elif chance.random() < 0.2:
            path.unlink(missing_ok=True)
        else:
            path.write_bytes(chance.randbytes(chance.choice((10, 5000, 200_000, 2 * MIB))))
    subprocess.run(["sync", "--file-system", folder], check=True)


def take_view(copy, number):
    copy.order({"take_view": {"id": number}})
    until("the view to be mounted", lambda: copy.look()["view"]["is_mounted"])


def until_view_is_gone(copy):
    until("the view to go", lambda: copy.view not in copy.folder.iterdir() and not list(copy.folder.glob("*.chunks")))


def check_view_stays_as_it_was_through_writes_and_kills(scene):
    rounds, chance = int(os.environ.get("KILLS", 40)) // 20, random.Random(scene.seed)
    with Pair(scene.longshore, scene.folder(), "automatic", size=512 * MIB) as pair:
        home = pair.home
        (folder := home.files / "folder").mkdir()
        rewrite_files(folder, chance)
        with Load(home.files, scene.seed) as load:
            for number in range(1, rounds + 1):
                before = contents_of(folder)
                take_view(home, number)
                for _ in range(3):
                    rewrite_files(folder, chance)
                    process = home.server()
                    os.kill(process, signal.SIGKILL)
                    until("another server", lambda process=process: home.server() != process)
                same(contents_of(home.view / "folder"), before)
                assert contents_of(folder) != before

                home.order({"end_view": {"id": number}})
                until_view_is_gone(home)
        pair.until_in_sync()
        present = contents_of(folder)
        pair.fail_over()
        load.verify(pair.home.files)
        same(contents_of(pair.home.files / "folder"), present)
    return f"{rounds} views, longest wait {load.longest_s():.2f} s"


def check_view_reaches_neither_image_and_does_not_hold_up_the_end(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        rewrite_files(pair.home.files, random.Random(scene.seed))
        take_view(pair.home, 1)
        pair.stop_and_compare()
        assert not pair.home.view.exists()


def check_lost_view_fails_no_write_of_the_application(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        home = pair.home
        with Load(home.files, scene.seed) as load:
            take_view(home, 1)
            [chunks] = home.folder.glob("*.chunks")
            chunks.unlink()
            home.order("restart")
            until("the view to end", lambda: not home.look()["view"])
            assert home.attempt({"keep_view": {"id": 1}})["refusal"]
            load.until_progress()
        load.verify(home.files)
        until_view_is_gone(home)


def check_failed_read_ends_the_view(scene):
    with Pair(scene.longshore, scene.folder()) as pair:
        home = pair.home
        rewrite_files(home.files, random.Random(scene.seed))
        take_view(home, 1)
        rewrite_files(home.files, random.Random(scene.seed + 1))
        [chunks] = home.folder.glob("*.chunks")
        os.truncate(chunks, 0)
        with contextlib.suppress(OSError):
            contents_of(home.view)
        assert home.attempt({"keep_view": {"id": 1}})["refusal"]
