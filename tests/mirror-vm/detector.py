"""Both hang detectors of `memory` fire if the keeper and the server are stopped."""

import signal
import time

from guests import HANG_S, Hang, report, two_guests
from images import Image
from memory import SYNCED

from writers import Writer

# The kernel looks for hung tasks once in each period of HANG_S.
LIMIT_S = 3 * HANG_S


def hang_found_by(detector):
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        try:
            detector()
        except Hang as hang:
            return str(hang)
        time.sleep(0.25)
    raise AssertionError(f"{detector.__name__} has found no hang in {LIMIT_S} s")


def run(system, _options):
    with two_guests(system) as guests, Image(*guests) as image:
        home = image.home
        writer = Writer(home, "synced", 2, SYNCED)
        writer.start()
        writer.write_more(10)
        home.guest.require_healthy_kernel()

        keeper = int(home.guest.run("systemctl", "show", "--property=MainPID", "--value", home.unit))
        processes = [keeper, home.look()["process"]]
        for process in processes:
            home.guest.call("kill", process, signal.SIGSTOP)
        for detector in (writer.require_progress, home.guest.require_healthy_kernel):
            hang = hang_found_by(detector)
            assert "Call Trace" in hang, hang
            report(f"found, with stacks: {hang.splitlines()[0]}")

        for process in processes:
            home.guest.call("kill", process, signal.SIGCONT)
        writer.progressed_at = time.monotonic()
        writer.write_more(10)
        report("the writer goes on without an error")
        # These hung tasks are no failure.
        home.guest.checked_until = home.guest.mark()
