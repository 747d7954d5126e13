"""Tests `longshore mirror` on Debian 12's kernel and systemd, in two QEMU guests. Needs root, and exits with 77 if it skips all.

LONGSHORE must run on Debian 12. SEED seeds the moments of kills and reboots.
"""

import argparse
import importlib
import os
import random
import resource
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from guests import report
from system import System

PARTS = {name: importlib.import_module(name) for name in ("growth", "kills", "memory", "detector", "reboots")}


def parse_options():
    parts = "parts:\n" + "\n".join(f"  {name:<9} {part.__doc__}" for name, part in PARTS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=parts, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("longshore", type=Path, metavar="LONGSHORE")
    parser.add_argument("part", choices=PARTS, metavar="PART")
    parser.add_argument("--count", type=int, help="how many kills (default: 1000) or usual reboots (default: 20)")
    parser.add_argument("--minutes", type=float, default=60, help="how long the memory is short (default: 60)")
    parser.add_argument("--emulate", action="store_true", help="do not try KVM")
    parser.add_argument("--logs", type=Path, help="a folder that gets the guests' consoles")
    return parser.parse_args()


def main():
    options = parse_options()
    seed = int(os.environ.get("SEED", "1"))
    random.seed(seed)
    print(f"{options.part}, SEED={seed}: {PARTS[options.part].__doc__}", flush=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))

    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="mirror-vm-") as folder:
        work = Path(folder)
        try:
            PARTS[options.part].run(System(options.longshore, work, not options.emulate), options)
        finally:
            if options.logs:
                options.logs.mkdir(parents=True, exist_ok=True)
                for console in work.glob("*/console"):
                    shutil.copy(console, options.logs / f"{console.parent.name}.log")

    seconds = time.monotonic() - began
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    report(f"passed in {seconds:.0f} s, on {(usage.ru_utime + usage.ru_stime) / seconds:.2f} cores")


if __name__ == "__main__":
    main()
