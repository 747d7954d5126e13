"""What `scripts/docker-hosts kill` and `down` do to a host's disk and FUSE connections."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import lossy_disk
from checks import same
from hosts import SCRIPTS

LIMIT_S = 40
# It reads a request of its own second thread, and never answers. That thread survives SIGKILL, and keeps /dev/fuse open.
STUCK_SERVER = """
import os, pathlib, struct, sys, threading
from lossy_disk import REPLY_HEADER, REQUEST_HEADER, mount
path = pathlib.Path(sys.argv[1])
fuse = os.open("/dev/fuse", os.O_RDWR)
mount("stuck", path, "fuse", f"fd={fuse},rootmode=40000,user_id=0,group_id=0")
unique = REQUEST_HEADER.unpack_from(os.read(fuse, 1 << 20))[2]
os.write(fuse, REPLY_HEADER.pack(80, 0, unique) + struct.pack("=II56x", 7, 31))
threading.Thread(target=os.stat, args=[path / "file"]).start()
os.read(fuse, 1 << 20)
print("stuck", flush=True)
"""


class Engines:
    """Two hosts without nodes."""

    def __init__(self, *options):
        self.folder = Path(tempfile.mkdtemp(prefix="longshore-power-", dir="/tmp"))
        self.options = ["--bridges", "--disk-gib", "1", "--large-mib", "1", "--format", "json", *options]

    def __enter__(self):
        self.state = json.loads(self.script("up", "2", *self.options, "--until-exit-of", str(os.getpid()), limit_s=300))
        return self

    def __exit__(self, *_):
        self.script("down")
        same([line for line in Path("/proc/mounts").read_text().splitlines() if str(self.folder) in line], [])
        shutil.rmtree(self.folder)

    def script(self, *words, limit_s=LIMIT_S):
        return subprocess.check_output([SCRIPTS / "docker-hosts", "--dir", self.folder / "h", *words], timeout=limit_s)

    def disk(self, number):
        return self.folder / f"h/host-{number}"

    def stuck_server(self, number):
        path = self.disk(number) / "data/stuck"
        path.mkdir()
        enter = ["nsenter", f"--net={self.state['hosts'][number - 1]['network']}"]
        harness = Path(lossy_disk.__file__).parent
        server = subprocess.Popen([*enter, sys.executable, "-Bc", STUCK_SERVER, path], cwd=harness, stdout=subprocess.PIPE)
        same(server.stdout.readline(), b"stuck\n")
        return server


def prepared(_longshore, cuts):
    return contextlib.nullcontext(cuts)


def check_kill_loses_unsynced_files_of_that_host_only(cuts):
    with Engines("--lossy") as hosts:
        for cut in range(cuts):
            for number in (1, 2):
                with open(hosts.disk(number) / f"synced-{cut}", "wb", buffering=0) as file:
                    file.write(b"data")
                    os.fsync(file.fileno())
                (hosts.disk(number) / f"unsynced-{cut}").write_text("data")
            server = hosts.stuck_server(1)
            hosts.script("kill", "host-1")
            server.wait(LIMIT_S)
            hosts.script("start", "host-1")
            shutil.rmtree(hosts.disk(1) / "data/stuck", ignore_errors=True)

            same((hosts.disk(1) / f"synced-{cut}").read_text(), "data")
            unsynced = hosts.disk(1) / f"unsynced-{cut}"
            assert not unsynced.exists() or unsynced.read_text() != "data", "the unsynced file has survived"
            # The other disk is a FUSE connection too, and a sync fails if it was aborted.
            with open(hosts.disk(2) / f"unsynced-{cut}") as file:
                os.fsync(file.fileno())
                same(file.read(), "data")
        server = hosts.stuck_server(2)
    server.wait(LIMIT_S)


def check_kill_and_down_abort_connections_without_lossy_disks(_cuts):
    with Engines() as hosts:
        first = hosts.stuck_server(1)
        second = hosts.stuck_server(2)
        second.kill()
        hosts.script("kill", "host-1")
        first.wait(LIMIT_S)
        assert second.poll() is None, "the server of the other host has ended, so its connection was aborted"
    second.wait(LIMIT_S)
