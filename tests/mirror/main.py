"""Checks `longshore mirror` on this machine's kernel. Needs root, /dev/fuse and loop devices.

main.py LONGSHORE SUITE [CHECK...]

A suite is a module in this folder: `serving`, `linking`, `viewing`, `bad_input`, `power_cuts` or `speed`.
SEED chooses the random moments. KILLS, CUTS and ROUNDS set the lengths of the long checks.
"""

import importlib
import os
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))

from checks import run_checks  # noqa: E402


class Scene:
    """What a check gets: the program, a seed, and new folders."""

    def __init__(self, longshore, folder):
        self.longshore, self.top = longshore, folder
        self.seed = int(os.environ.get("SEED", 1))

    def folder(self):
        """Deletes the images of the check before, and keeps its logs."""
        for image in self.top.glob("*/**/image"):
            image.unlink()
        folder = Path(tempfile.mkdtemp(prefix="", dir=self.top))
        folder.chmod(0o755)
        return folder


def main(longshore, name, *chosen):
    # The page cache of a real disk is part of what is tested, and the paths of sockets must be short.
    folder = Path(tempfile.mkdtemp(prefix="longshore-mirror-", dir="/var/tmp"))
    folder.chmod(0o755)
    try:
        run_checks(importlib.import_module(name), Scene(os.path.abspath(longshore), folder), chosen)
    except BaseException:
        print(f"the logs are kept in {folder}", flush=True)
        raise
    shutil.rmtree(folder)


main(*sys.argv[1:])
