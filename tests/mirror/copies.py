"""Copies of an image, each with its `longshore mirror` processes, and a stand-in for the log that has their record."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import threading
import time
from pathlib import Path

MIB = 1 << 20
IMAGE_BYTES = 256 * MIB
KEEP_FREE = 16 * MIB
LIMIT_S = 120


def until(what, condition, limit_s=LIMIT_S):
    """Returns the first true result. A server that restarts refuses connections for a moment."""
    deadline = time.monotonic() + limit_s
    while True:
        with contextlib.suppress(ConnectionError, FileNotFoundError, TimeoutError):
            if found := condition():
                return found
        assert time.monotonic() < deadline, f"waited {limit_s} s for {what}"
        time.sleep(0.02)


def children_of(process):
    with contextlib.suppress(OSError):
        return [int(child) for child in Path(f"/proc/{process}/task/{process}/children").read_text().split()]
    return []


def signal_all(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


class Copy:
    """`folder` is on the host's disk. The log and the sockets of links are elsewhere, so that they outlive a power cut."""

    def __init__(self, longshore, number, folder, links, log):
        self.longshore, self.number, self.folder, self.links, self.log = longshore, number, folder, links, log
        self.member = {"node": number, "copy": number}
        self.files, self.view, self.image = folder / "files", folder / "view", folder / "image"
        self.keeper = None

    def create(self, record, size=IMAGE_BYTES):
        options = ["--copy", str(self.number), "--record", json.dumps(record), "--size", str(size)]
        return subprocess.run([self.longshore, "mirror", "create", self.folder, *options], capture_output=True, text=True)

    def command(self):
        return [self.longshore, "mirror", "run", self.folder, "--links", self.links, "--keep-free", str(KEEP_FREE)]

    def start(self):
        # If the test is killed, so is the keeper, and then its children. That ends the FUSE connection.
        with open(self.log, "a") as log:
            self.keeper = subprocess.Popen(["setpriv", "--pdeathsig=KILL", *self.command()], stdout=log, stderr=log)
        until(f"the server of copy {self.number}", lambda: self.keeper.poll() is not None or self.look())
        assert self.keeper.poll() is None, self.log.read_text()[-2000:]

    def send(self, line, limit_s=LIMIT_S):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(limit_s)
            connection.connect(str(self.folder / "control.sock"))
            connection.sendall(line)
            with connection.makefile() as answers:
                if not (answer := answers.readline()):
                    raise ConnectionResetError
        return json.loads(answer)

    def attempt(self, order, limit_s=LIMIT_S):
        return self.send(json.dumps(order).encode() + b"\n", limit_s)

    def order(self, order):
        answer = until(f"an answer to {order}", lambda: self.attempt(order))
        assert not answer["refusal"], answer
        return answer["report"]

    def look(self):
        return self.attempt("look")["report"]

    def status(self):
        return self.order("look")["status"]

    def mount_outcome(self):
        def outcome():
            mount = self.attempt("mount")["report"]["mount"]
            return mount["state"] in ("mounted", "failed") and mount

        return until(f"copy {self.number} to mount", outcome)

    def mount_failure(self):
        """Why its file system has failed. The keeper learns that a moment after the server."""
        until(f"the mount of copy {self.number} to fail", lambda: self.mount_outcome()["state"] == "failed")
        return self.mount_outcome()["why"]

    def mount(self):
        outcome = self.mount_outcome()
        assert outcome["state"] == "mounted", outcome

    def server(self):
        return self.order("look")["process"]

    def processes(self):
        return [self.keeper.pid, *children_of(self.keeper.pid)] if self.keeper else []

    def stop(self):
        keeper, self.keeper = self.keeper, None
        keeper.terminate()
        assert keeper.wait(LIMIT_S) == 0, self.log.read_text()[-2000:]

    def kill(self):
        signal_all(self.processes(), signal.SIGKILL)

    def reap(self):
        """After `kill`. A server that waits for a frozen disk ends only with the cut."""
        if self.keeper:
            self.keeper.wait(LIMIT_S)
            self.keeper = None
        subprocess.run(["umount", "--lazy", self.view, self.files], capture_output=True)

    def require_clean_file_system(self):
        """The copy must be stopped, and its journal empty."""
        checked = subprocess.run(["e2fsck", "-fn", self.image], capture_output=True, text=True)
        assert checked.returncode == 0, checked.stdout + checked.stderr


class Pair:
    """Two copies and their record. A thread commits what the home proposes, as a node does through Raft."""

    def __init__(self, longshore, folder, mode="manual", disks=None, size=IMAGE_BYTES, links=None):
        self.folder, self.size = folder, size
        (folder / "links").mkdir(exist_ok=True)
        self.home, self.mirror = (
            Copy(longshore, number, disk / f"copy-{number}", link, folder / f"copy-{number}.log")
            for number, disk, link in zip((1, 2), disks or [folder] * 2, links or [folder / "links"] * 2, strict=True)
        )
        self.record = {
            "image": 7, "term": 1, "version": 1, "mode": mode, "home": self.home.member, "mirror": None, "in_sync": False,
        }  # fmt: skip
        self.has_majority = True
        self.lock, self.has_ended = threading.RLock(), threading.Event()
        self.log = threading.Thread(target=self.commit_proposals, daemon=True)

    def __enter__(self):
        try:
            self.add(self.home)
            self.home.mount()
            self.change(mirror=self.mirror.member)
            self.add(self.mirror)
            self.log.start()
            self.until_in_sync()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.has_ended.set()
        for copy in (self.home, self.mirror):
            copy.kill()
        for copy in (self.home, self.mirror):
            copy.reap()

    def add(self, copy):
        created = copy.create(self.record, self.size)
        assert created.returncode == 0, created.stderr
        copy.start()

    def change(self, **fields):
        """Any change but `in_sync` makes a new version."""
        with self.lock:
            self.record = self.record | {"in_sync": False, "version": self.record["version"] + 1} | fields

    def commit_proposals(self):
        while not self.has_ended.wait(0.1):
            with self.lock, contextlib.suppress(OSError):
                if not self.has_majority:
                    continue
                proposal = self.home.attempt({"observe": self.record}, 0.2)["report"]["status"]["proposal"]
                if proposal == {"version": self.record["version"], "change": "in_sync"}:
                    self.record = self.record | {"in_sync": True}
                elif proposal == {"version": self.record["version"], "change": "behind"}:
                    self.change()

    def is_in_sync(self):
        status = self.home.look()["status"]
        return status["record"] == self.record and self.record["in_sync"] and not status["trouble"]

    def until_in_sync(self):
        until("the mirror to be in sync", self.is_in_sync)

    def seal(self):
        """Returns why the mirror cannot be promoted, or None."""
        self.mirror.order({"observe": self.record})
        return self.mirror.attempt({"seal": {"version": self.record["version"]}})["refusal"]

    def promote(self):
        with self.lock:
            refusal = self.seal()
            assert not refusal, refusal
            self.home, self.mirror = self.mirror, self.home
            self.change(home=self.home.member, mirror=None, term=self.record["term"] + 1)
            self.home.order({"observe": self.record})

    def reuse_old_home(self):
        """Makes the former home, which must run, the mirror."""
        self.change(mirror=self.mirror.member)
        self.mirror.order({"observe": self.record})
        self.mirror.order("discard_own_writes")

    def fail_over(self):
        """Kills the home without a warning, and mounts the mirror."""
        self.home.kill()
        self.home.reap()
        self.promote()
        self.home.mount()

    def stop_and_compare(self):
        """After an orderly end in sync, the images are equal, and hold a clean file system."""
        self.until_in_sync()
        size = self.home.status()["size"]
        self.home.stop()
        self.mirror.stop()
        subprocess.run(["cmp", "--bytes", str(size), self.home.image, self.mirror.image], check=True)
        self.mirror.require_clean_file_system()
