"""Stands in for `systemctl` on the hosts of the manual. It knows the two units of the package, and restarts nothing by itself."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NODE = "longshore.service"
GUARD = "longshore-guard.service"
START_LIMIT_S = 90


def running_process(unit: str) -> int | None:
    with contextlib.suppress(OSError):
        process = int(Path(f"/run/{unit}.pid").read_text())
        # A zombie has no arguments.
        if Path(f"/proc/{process}/cmdline").read_text():
            return process
    return None


def start(unit: str) -> None:
    if unit == NODE:
        start(GUARD)
    if running_process(unit):
        return
    file = ROOT / "packaging" / unit
    command = re.findall(r"^ExecStart=/usr/bin/(.*)", file.read_text(), re.MULTILINE)[0].split()
    limited = [sys.executable, "-S", ROOT / "tests/harness/unit.py", file, f"/var/lib/docker={os.environ['TEST_DOCKER_ROOT']}"]
    address = Path(f"/run/{unit}.notify")
    address.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices, open(os.environ["TEST_JOURNAL"], "a") as journal:
        notices.bind(str(address))
        notices.settimeout(START_LIMIT_S)
        process = subprocess.Popen(
            [*limited, "--", *command],
            cwd="/",
            env=os.environ | {"NOTIFY_SOCKET": str(address)},
            stdin=subprocess.DEVNULL,
            stdout=journal,
            stderr=journal,
            start_new_session=True,
        )
        Path(f"/run/{unit}.pid").write_text(str(process.pid))
        while unit == NODE and b"READY=1" not in notices.recv(4096):
            pass


def stop(unit: str) -> None:
    if process := running_process(unit):
        os.kill(process, signal.SIGTERM)
    while running_process(unit):
        time.sleep(0.05)


def main(verb: str, *words: str) -> None:
    units = [word.removesuffix(".service") + ".service" for word in words if word != "--now"]
    if verb not in ("cat", "daemon-reload", "enable", "disable", "start", "stop", "restart") or set(units) - {NODE, GUARD}:
        sys.exit(f"the stand-in for systemctl does not know: {verb} {' '.join(words)}")
    if "--now" in words:
        verb = {"enable": "start", "disable": "stop"}[verb]
    for unit in units:
        if verb in ("stop", "restart"):
            stop(unit)
        if verb in ("start", "restart"):
            start(unit)


if __name__ == "__main__":
    main(*sys.argv[1:])
