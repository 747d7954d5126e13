"""Two real proxies between the copies 1 and 2, so that their links go through QUIC."""

import contextlib
import json
import os
import select
import socket
import subprocess
import threading
import time
from collections import deque

from copies import until
from fleet import running_fleet

NODES = (1, 2)
# Checks that run at the same time need loopback addresses of their own.
SUBNET = 128 + os.getpid() % 127
PORT = 17000 + os.getpid() // 127 % 1000


def address_of(node):
    return f"127.0.{SUBNET}.{node}", PORT


def identities(longshore):
    """The keys and certificates that a new fleet gives to its first two nodes."""
    files = {"key_pem": "node.key", "certificate_pem": "node.crt", "authority_pem": "ca.crt"}
    with running_fleet(longshore, subnet=SUBNET) as fleet:
        # Nodes get their ids in the order in which they are admitted.
        folders = {json.loads(file.read_text())["node"]: file.parent for file in fleet.folder.glob("*/identity.json")}
        return {node: {key: (folders[node] / name).read_text() for key, name in files.items()} for node in NODES}


class SlowCable(threading.Thread):
    """Passes datagrams between both proxies, each after a delay."""

    def __init__(self, delay_s):
        super().__init__(daemon=True)
        self.delay_s, self.has_ended = delay_s, threading.Event()
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind(address_of(3))
        self.start()

    def run(self):
        held = deque()
        with self.socket:
            while not self.has_ended.is_set():
                if select.select([self.socket], [], [], max(held[0][0] - time.monotonic(), 0) if held else 0.1)[0]:
                    packet, sender = self.socket.recvfrom(1 << 16)
                    held.append((time.monotonic() + self.delay_s, packet, address_of(2 if sender == address_of(1) else 1)))
                while held and held[0][0] <= time.monotonic():
                    self.socket.sendto(*held.popleft()[1:])


class Proxies:
    """No node runs. Each proxy starts with the routes that it finds in its folder, as after a crash."""

    def __init__(self, longshore, folder, round_trip_s=0):
        self.longshore, self.folder, self.round_trip_s = longshore, folder, round_trip_s
        self.links = [self.own_folder(node) / "mirrors" for node in NODES]
        self.processes, self.cable = {}, None

    def own_folder(self, node):
        return self.folder / f"node-{node}/proxy"

    def __enter__(self):
        self.cable = SlowCable(self.round_trip_s / 2) if self.round_trip_s else None
        for node, identity in identities(self.longshore).items():
            other = 3 - node
            peers = {other: "{}:{}".format(*address_of(3 if self.cable else other))}
            setup = identity | {"listen": "{}:{}".format(*address_of(node)), "removed": [], "upstreams": []}
            routes = {"node": node, "peers": peers, "mirrors": {"mirrors": {other: other}, "homes": {node: other}}}
            self.links[node - 1].mkdir(parents=True)
            (self.own_folder(node) / "proxy.json").write_text(
                json.dumps({"boot_id": "", "list": {"setup": setup, "routes": routes}})
            )
            self.start(node)
        return self

    def __exit__(self, *_):
        if self.cable:
            self.cable.has_ended.set()
        for node in list(self.processes):
            self.kill(node)

    def start(self, node):
        socket_of_peer = self.links[node - 1] / f"{3 - node:016x}.sock"
        with contextlib.suppress(FileNotFoundError):
            socket_of_peer.unlink()
        command = ["setpriv", "--pdeathsig=KILL", self.longshore, "proxy", "--data-dir", self.own_folder(node).parent]
        with open(self.folder / f"proxy-{node}.log", "a") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)
        until(f"the proxy of node {node}", socket_of_peer.exists)

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()
