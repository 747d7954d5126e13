"""Hosts on lossy disks, and the copies of mirrored images on them."""

import contextlib
import http.client
import os
import re
import socket
import subprocess
import time
from pathlib import Path

from checks import eventually
from copies import Copy
from hosts import running_hosts
from image_hosts import ImageHosts, at_once

# The disks are sparse, and an image reserves 2.3 GiB.
DISK_GIB = 32
SILENCE = (OSError, http.client.HTTPException)


class MirrorHosts(ImageHosts):
    def form(self):
        super().form()
        self.shell_image = self.publish("shell:1", "1").name
        self.app_images = {}

    def image_of(self, application):
        if application not in self.app_images:
            self.app_images[application] = self.app_image(application)
        return self.app_images[application]

    def attempt(self, *command, **options):
        self.note(f"starts {' '.join(map(str, command))}")
        return super().attempt(*command, **options)

    def note(self, event):
        """With the clock of the nodes' logs."""
        with open(self.folder / "events.log", "a") as log:
            log.write(f"{time.strftime('%T', time.gmtime())}.{int(time.time() % 1 * 1000):03} {event}\n")

    def has_power(self, number):
        return os.path.exists(self.networks[number - 1])

    def sync_disks(self):
        """Docker syncs neither the layers that it pulls nor all files of a new container."""
        at_once(self.sync_disk, filter(self.has_power, self.numbers))

    def lose_together(self, *numbers):
        self.power_off_together(numbers)
        for number in numbers:
            self.nodes[number].wait()

    def bring_back(self, *numbers):
        """Returns when their nodes answer, also without a majority."""
        at_once(self.power_on, numbers)
        for number in numbers:
            eventually(lambda number=number: self.is_listening(number))

    def is_listening(self, number):
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self.folder / str(number) / "longshore.sock")) == 0

    def heal(self):
        """For the check that follows one that has failed."""
        self.bring_back(*(number for number in self.numbers if not self.has_power(number)))
        self.until_all_are_alive()

    def until_alive(self, count):
        eventually(lambda: (self.view("status") or {}).get("nodes_alive") == count)

    def copies_on(self, number):
        folders = sorted((self.host_folder(number) / "node/mirrors").glob("*"))
        return [Copy(self.longshore, number, folder, None, None) for folder in folders if not folder.suffix]

    def mounts_of_images(self):
        mount_points = [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]
        return [path for path in mount_points if path.startswith(str(self.folder)) and re.search("/mirrors/.*/files$", path)]

    @contextlib.contextmanager
    def mounted_by_hand(self, image):
        folder = self.files / "by-hand"
        folder.mkdir(exist_ok=True)
        self.run("mount", "-o", "loop", image, folder)
        try:
            yield folder
        finally:
            subprocess.run(["umount", folder], check=True)


class LateHosts(MirrorHosts):
    """Only the first has a node, until `join`."""

    def form(self):
        engines = self.engines
        self.engines = engines[:1]
        super().form()
        self.engines = engines

    def alive(self):
        return [number for number, node in sorted(self.nodes.items()) if node.poll() is None]

    def join(self):
        token = re.search(r"LSJ1\S*", self.type("token create --uses 0")).group()
        for number in set(self.numbers) - set(self.nodes):
            self.start_node(number, "join", "--token", token, f"{self.addresses[0]}:7400")
        self.until_all_are_alive()


def mirror_hosts(longshore, count, kind=MirrorHosts, is_lossy=True):
    return running_hosts(longshore, count, DISK_GIB, kind, lossy=is_lossy)
