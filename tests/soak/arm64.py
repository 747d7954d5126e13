"""Cross-builds the arm64 package. Its binary joins two native nodes under qemu-user, and keeps the fleet up without one of them.

Usage: arm64.py LONGSHORE [OPTION OF scripts/package]...
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from checks import same, says
from fleet import SUBNET, Fleet, until
from hosts import SCRIPTS

EMULATOR = ("qemu-aarch64", "-L", "/usr/aarch64-linux-gnu")
EMULATED_NODE = 3


def unpack_package(folder: Path, options: tuple[str, ...]) -> None:
    subprocess.run([SCRIPTS / "package", "--arch", "arm64", "--output", folder, *options], check=True)
    (package,) = folder.glob("longshore_*_arm64.deb")
    says(subprocess.check_output(["dpkg-deb", "--field", package], text=True), "Architecture: arm64", "Depends: libc6 (>= 2.")
    subprocess.run(["dpkg-deb", "--extract", package, folder / "package"], check=True)


class MixedFleet(Fleet):
    def program(self, number: int) -> list[str | Path]:
        return [*EMULATOR, self.folder / "package/usr/bin/longshore"] if number == EMULATED_NODE else [self.longshore]

    def start(self, name: int, *command: str | Path) -> None:
        super().start(name, *self.program(name), *command[1:])  # type: ignore[no-untyped-call]

    def on(self, number: int, *words: str) -> str:
        """Runs the command line of a node."""
        return subprocess.check_output([*self.program(number), "--data-dir", self.folder / str(number), *words], text=True)


def check_value(fleet: MixedFleet, writer: int, reader: int) -> None:
    value = os.urandom(100).hex() * 50
    fleet.on(writer, "cache", "set", "app", "key", value)
    same(fleet.on(reader, "cache", "get", "app", "key").strip(), value)


def check(fleet: MixedFleet) -> None:
    fleet.form()
    until("three voters", lambda: fleet.show("status")["voters"] == 3)
    print("  ok: the arm64 node has joined, votes, and leads groups", flush=True)

    # Checksums, compression and ciphers have code of their own for each architecture.
    fleet.on(1, "cache", "ns", "create", "app", "--encrypt")
    check_value(fleet, writer=1, reader=EMULATED_NODE)
    check_value(fleet, writer=EMULATED_NODE, reader=1)
    print("  ok: each architecture reads the encrypted values of the other", flush=True)

    fleet.processes[1].terminate()
    fleet.processes[1].wait()
    check_value(fleet, writer=1, reader=EMULATED_NODE)
    print("  ok: the arm64 node and one native node form a majority", flush=True)


def main(longshore: str, *options: str) -> None:
    with tempfile.TemporaryDirectory(prefix="longshore-arm64-") as name:
        folder = Path(name)
        unpack_package(folder, options)
        fleet = MixedFleet(longshore, folder, (), SUBNET + 64, {})  # type: ignore[no-untyped-call]
        try:
            check(fleet)
        except BaseException:
            subprocess.run(["tail", "--lines", "20", *folder.glob("*.log")], stdin=subprocess.DEVNULL)
            raise
        finally:
            for process in fleet.processes:
                process.kill()
                process.wait()


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    main(*sys.argv[1:])
