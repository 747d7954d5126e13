"""Holds each packet of an NFQUEUE for some time. Not every kernel has netem. Prints `ready`, and runs until it is killed.

Usage: delay.py QUEUE SECONDS
"""

import select
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Iterator

# From linux/netlink.h and linux/netfilter/nfnetlink_queue.h.
NETLINK_NETFILTER, SOL_NETLINK, NETLINK_NO_ENOBUFS, REQUEST, ACK = 12, 270, 5, 1, 4
PACKET, CONFIG, VERDICT_BATCH = 0x300, 0x302, 0x303
CONFIG_COMMAND, CONFIG_PARAMETERS, CONFIG_LENGTH, BIND, COPY_META = 1, 2, 3, 1, 1
PACKET_HEADER, VERDICT_HEADER, ACCEPT = 1, 2, 1
SO_RCVBUFFORCE = 33
HEADER_BYTES = 20
PACKETS_MAX = 1 << 16


def message(kind: int, flags: int, queue: int, attributes: dict[int, bytes]) -> bytes:
    body = b"".join(struct.pack("=HH", 4 + len(it), name) + it + bytes(-len(it) % 4) for name, it in attributes.items())
    return struct.pack("=IHHII", HEADER_BYTES + len(body), kind, flags, 0, 0) + struct.pack("!BBH", 0, 0, queue) + body


def packet_ids(data: bytes) -> Iterator[int]:
    """The kernel sends one message at a time."""
    length, kind = struct.unpack_from("=IH", data)
    at = HEADER_BYTES
    while kind == PACKET and at < length:
        size, name = struct.unpack_from("=HH", data, at)
        if name == PACKET_HEADER:
            yield struct.unpack_from("!I", data, at + 4)[0]
        at += size + -size % 4


def main(queue: int, delay_s: float) -> None:
    kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    kernel.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 32 << 20)
    kernel.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)
    settings = {
        CONFIG_COMMAND: struct.pack("!BxH", BIND, 0),
        CONFIG_PARAMETERS: struct.pack("!IB", 0, COPY_META),
        CONFIG_LENGTH: struct.pack("!I", PACKETS_MAX),
    }
    kernel.send(message(CONFIG, REQUEST | ACK, queue, settings))
    if error := struct.unpack_from("=i", kernel.recv(4096), 16)[0]:
        sys.exit(f"the kernel refuses the queue: error {-error}")
    print("ready", flush=True)
    held: deque[tuple[float, int]] = deque()
    while True:
        if select.select([kernel], [], [], max(0, held[0][0] - time.monotonic()) if held else None)[0]:
            held.extend((time.monotonic() + delay_s, packet) for packet in packet_ids(kernel.recv(4096)))
        last = None
        while held and held[0][0] <= time.monotonic():
            last = held.popleft()[1]
        if last is not None:
            kernel.send(message(VERDICT_BATCH, REQUEST, queue, {VERDICT_HEADER: struct.pack("!II", ACCEPT, last)}))


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]))
