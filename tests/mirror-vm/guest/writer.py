"""Runs in a guest, and writes numbered blocks to the slots of a file in turn. Its argument is JSON; see `Writer` in writers.py.

Prints the number of each write that has returned, and a line for each fault. Begins by checking the writes until `after`.
"""

import json
import mmap
import os
import random
import signal
import sys
import time
from types import SimpleNamespace

# A database also writes for a while after SIGTERM.
LINGER_S = 2
OFFSETS = 1 << 16

options = SimpleNamespace(**json.loads(sys.argv[1]))
noise = random.Random(options.path).randbytes(options.block_bytes + OFFSETS)
buffer = mmap.mmap(-1, options.block_bytes)


def tell(line):
    os.write(1, f"{line}\n".encode())


def content(number):
    start = number * 4099 % OFFSETS
    return number.to_bytes(8) + noise[start : start + options.block_bytes - 8]


def position(number):
    return number % options.slots * options.block_bytes


def check(file, number):
    found = buffer[: os.preadv(file, [buffer], position(number))]
    if found == content(number):
        return
    found_number = int.from_bytes(found[:8])
    is_older = found_number < number and found == content(found_number)
    tell(f"{'lost' if is_older or not any(found) else 'wrong'} write {number}, found {found_number}")


def write(file, number):
    if options.mode == "direct" and number > options.slots:
        check(file, number - options.slots)
    buffer[:] = content(number)
    if os.pwrite(file, buffer, position(number)) < options.block_bytes:
        raise OSError("short write")
    if options.mode == "synced":
        os.fdatasync(file)


def keep_writing(file):
    stop_times = []
    signal.signal(signal.SIGTERM, lambda *_: stop_times.append(time.monotonic() + LINGER_S))
    number = options.after + 1
    while not stop_times or time.monotonic() < stop_times[0]:
        try:
            write(file, number)
            tell(number)
            number += 1
        except OSError as error:
            tell(f"error in write {number}: {error}")
            time.sleep(0.5)
        time.sleep(options.pause_s)


def main():
    file = os.open(options.path, os.O_RDWR | os.O_CREAT | (os.O_DIRECT if options.mode == "direct" else 0))
    os.fsync(os.open(os.path.dirname(options.path), os.O_RDONLY))
    # A kill can tear the write after the last one, so its slot is left out.
    uncached = os.open(options.path, os.O_RDONLY | os.O_DIRECT)
    for number in range(max(1, options.after - options.slots + 2), options.after + 1):
        check(uncached, number)
    tell("checked")
    if not options.only_check:
        keep_writing(file)


main()
