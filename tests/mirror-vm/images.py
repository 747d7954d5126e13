"""An image with a copy in each guest, and a stand-in for the log that has its record."""

import contextlib
import json
import subprocess
import threading

from guests import MIB, until
from system import DATA

LINKS = "/run/links"
ORDER_LIMIT_S = 30
# The keeper mounts in the host's namespace, so its unit must not have one of its own.
KEEPER_SETTINGS = [
    "RestrictAddressFamilies=AF_UNIX",
    "LimitMEMLOCK=infinity",
    "OOMScoreAdjust=-1000",
    f"RequiresMountsFor={DATA}",
]
# The relay stands in for the proxy, and has its score.
RELAY_SETTINGS = ["OOMScoreAdjust=-500", "Restart=always", "StandardError=null", "SuccessExitStatus=143"]


class Copy:
    def __init__(self, guest, image):
        self.guest = guest
        self.image = image
        self.number = image.number * 10 + guest.number
        self.member = {"node": guest.number, "copy": self.number}
        self.folder = f"{DATA}/copy-{self.number}"
        self.files = f"{self.folder}/files"
        self.unit = f"mirror-{self.number}.service"
        self.relay_unit = f"relay-{self.number}.service"

    def create(self, size):
        record = json.dumps(self.image.record)
        self.guest.run("longshore", "mirror", "create", self.folder, "--copy", self.number, "--record", record, "--size", size)

    def start_relay(self):
        mirror = self.image.mirror
        link = f"{LINKS}/{mirror.number:016x}.sock"
        port = 7000 + mirror.number
        if self is mirror:
            ends = [f"TCP-LISTEN:{port},fork,reuseaddr,nodelay", f"UNIX-CONNECT:{link}"]
        else:
            ends = [f"UNIX-LISTEN:{link},fork,unlink-early", f"TCP:10.0.0.{mirror.guest.number}:{port},nodelay,connect-timeout=3"]
        self.guest.run("mkdir", "-p", LINKS)
        self.guest.start_unit(self.relay_unit, RELAY_SETTINGS, "socat", "-b", "65536", *ends)

    def start(self):
        command = ["longshore", "mirror", "run", self.folder, "--links", LINKS, "--keep-free", self.image.keep_free]
        self.guest.start_unit(self.unit, [*KEEPER_SETTINGS, f"After={self.relay_unit}"], *command)
        self.look()

    def stop(self):
        self.guest.run("systemctl", "stop", self.unit)

    def attempt(self, order):
        line = json.dumps(order)
        answer = self.guest.call("order", f"{self.folder}/control.sock", line, ORDER_LIMIT_S, limit_s=2 * ORDER_LIMIT_S)
        assert not answer["refusal"], answer
        return answer["report"]

    def look(self):
        return until(f"the server of copy {self.number}", lambda: self.attempt("look"), pause_s=0.1)

    def mount(self):
        def is_mounted():
            mount = self.attempt("mount")["mount"]
            assert mount["state"] != "failed", mount
            return mount["state"] == "mounted"

        until(f"copy {self.number} to mount", is_mounted)

    def extract(self):
        """Copies the image out of a guest that is off."""
        target = self.guest.folder / f"copy-{self.number}"
        request = f"dump /copy-{self.number}/image {target}"
        subprocess.run(["debugfs", "-R", request, self.guest.data_disk], check=True, capture_output=True)
        return target


class Image:
    """A thread commits what the home proposes, as a node does through Raft."""

    def __init__(self, home, mirror, size=256 * MIB, keep_free=16 * MIB):
        self.number = home.number
        self.first_size = size
        self.keep_free = keep_free
        self.home = Copy(home, self)
        self.mirror = Copy(mirror, self)
        self.record = {
            "image": self.number, "term": 1, "version": 1, "mode": "automatic", "home": self.home.member, "mirror": None,
            "in_sync": False,
        }  # fmt: skip
        self.has_majority = True
        self.times_behind = 0
        self.has_ended = threading.Event()

    def __enter__(self):
        self.add(self.home)
        self.home.mount()
        self.record = self.record | {"version": 2, "mirror": self.mirror.member}
        self.add(self.mirror)
        threading.Thread(target=self.commit_proposals, daemon=True).start()
        self.until_in_sync()
        self.times_behind = 0
        return self

    def __exit__(self, *_):
        self.has_ended.set()

    def add(self, copy):
        copy.create(self.first_size)
        copy.start_relay()
        copy.start()

    def commit_proposals(self):
        while not self.has_ended.wait(0.5):
            if not self.has_majority:
                continue
            with contextlib.suppress(OSError):
                proposal = self.home.attempt({"observe": self.record})["status"]["proposal"]
                version = self.record["version"]
                if proposal == {"version": version, "change": "in_sync"}:
                    self.record = self.record | {"in_sync": True}
                elif proposal == {"version": version, "change": "behind"}:
                    self.times_behind += self.record["in_sync"]
                    self.record = self.record | {"in_sync": False, "version": version + 1}

    def until_in_sync(self):
        def is_in_sync():
            status = self.home.attempt("look")["status"]
            is_mirrored = status["progress"]["state"] == "mirrored" and not status["trouble"]
            return is_mirrored and status["record"] == self.record and self.record["in_sync"]

        until("the mirror to be in sync", is_in_sync, pause_s=0.5)


def stop_and_compare(*images):
    """After an orderly end in sync, the copies are equal, and hold a clean file system. The guests are off afterwards."""
    sizes = []
    for image in images:
        image.until_in_sync()
        sizes.append(image.home.look()["status"]["size"])
        image.home.stop()
        image.mirror.stop()
    for copy in (images[0].home, images[0].mirror):
        copy.guest.shut_down()

    for image, size in zip(images, sizes, strict=True):
        files = [image.home.extract(), image.mirror.extract()]
        assert subprocess.run(["cmp", "--bytes", str(size), *files]).returncode == 0, "the copies differ"
        checked = subprocess.run(["e2fsck", "-fn", files[1]], capture_output=True, text=True)
        assert checked.returncode == 0, checked.stdout + checked.stderr
        for file in files:
            file.unlink()
