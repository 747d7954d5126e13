"""SIGKILLs of the server cause no I/O error, wrong read or lost write, on a kernel without FUSE_NOTIFY_RESEND."""

import random
import signal
import time

from guests import report, two_guests, until
from images import Image, stop_and_compare

from writers import Load, Writer

KILLS = 1000
# The writers never pause, so that each kill finds requests under way. The disk paces them.
DISK_LIMIT = "throttling.iops-total=600"
LOADS = {
    "direct-small": Load("direct", block_bytes=4 << 10, slots=64, pause_s=0),
    "direct-large": Load("direct", block_bytes=256 << 10, slots=4, pause_s=0),
    "synced": Load("synced", block_bytes=12 << 10, slots=4096, pause_s=0),
}
MIRROR_EVERY = 10
# These kills follow the one before at once, and so hit a server that is finishing its predecessor's work.
AT_ONCE_EVERY = 4


def kill_server(copy):
    process = copy.look()["process"]
    copy.guest.call("kill", process, signal.SIGKILL)
    until("another server", lambda: copy.attempt("look")["process"] != process, pause_s=0.05)


def until_all_have_written(writers):
    """No flush returns before a new server has resent its dirty chunks. Kills without this wait would find no I/O under way."""
    for writer, last in [(writer, writer.read().last) for writer in writers]:
        while writer.last == last:
            time.sleep(0.02)
            writer.require_progress()


def tally(writers):
    writes = sum(writer.read().last for writer in writers)
    errors, wrong, lost = (sum(writer.count(kind) for writer in writers) for kind in ("error", "wrong", "lost"))
    return f"{writes} writes, {errors} I/O errors, {wrong} wrong reads, {lost} lost writes"


def run(system, options):
    count = options.count or KILLS
    with two_guests(system, disk_limit=DISK_LIMIT) as guests, Image(*guests) as image:
        writers = [Writer(image.home, name, port, load) for port, (name, load) in enumerate(LOADS.items(), 2)]
        for writer in writers:
            writer.start()

        for kill in range(1, count + 1):
            if kill % AT_ONCE_EVERY:
                until_all_have_written(writers)
                time.sleep(random.uniform(0, 0.05))
            kill_server(image.home)
            if kill % MIRROR_EVERY == 0:
                kill_server(image.mirror)
            mount = image.home.look()["mount"]
            assert mount["state"] == "mounted", f"after {kill} kills: {mount}; {tally(writers)}"
            if kill % 100 == 0:
                report(f"{kill} kills: {tally(writers)}")

        for writer in writers:
            writer.stop()
            writer.verify()
        report(f"{count} kills on the home, {count // MIRROR_EVERY} on the mirror: {tally(writers)}")
        report(", ".join(f"{writer.name} has made {writer.last} writes" for writer in writers))
        report(f"the mirror fell behind {image.times_behind} times")
        stop_and_compare(image)
        report("the copies are equal, and e2fsck finds nothing")
