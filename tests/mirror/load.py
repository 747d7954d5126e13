"""A load that notices every I/O error, wrong read and lost write."""

import mmap
import os
import random
import struct
import threading
import time

from copies import until

BLOCK = 4096
BLOCKS = 2048
# With a buffer that does not begin at a page, FUSE cuts the longest of these within a block.
LENGTHS = (1, 1, 1, 3, 16, 256)
THREADS = 3


def block_of(index, generation):
    return struct.pack("<II", index, generation) * (BLOCK // 8)


class Worker(threading.Thread):
    """Writes, syncs and reads one file past the page cache, and remembers what each block must hold."""

    def __init__(self, path, seed, has_ended):
        super().__init__(daemon=True)
        self.name, self.random, self.has_ended = path.name, random.Random(seed), has_ended
        self.generations, self.syncs, self.longest_s, self.failure = [0] * BLOCKS, 0, 0.0, None
        path.write_bytes(self.expected(0, BLOCKS))
        self.file = os.open(path, os.O_RDWR | os.O_DIRECT)
        os.fsync(self.file)
        self.buffer = memoryview(mmap.mmap(-1, (max(LENGTHS) + 1) * BLOCK))

    def expected(self, first, count):
        return b"".join(block_of(index, self.generations[index]) for index in range(first, first + count))

    def choose(self):
        count = self.random.choice(LENGTHS)
        start = self.random.choice((0, 0, 512))
        return self.random.randrange(BLOCKS - count), count, self.buffer[start : start + count * BLOCK]

    def step(self):
        first, count, buffer = self.choose()
        for index in range(first, first + count):
            self.generations[index] += 1
        buffer[:] = self.expected(first, count)
        assert os.pwrite(self.file, buffer, first * BLOCK) == len(buffer)
        os.fdatasync(self.file)
        self.syncs += 1

        first, count, buffer = self.choose()
        assert os.preadv(self.file, [buffer], first * BLOCK) == len(buffer)
        assert buffer == self.expected(first, count), f"a wrong read at block {first} of {self.name}"

    def run(self):
        try:
            while not self.has_ended.is_set():
                began = time.monotonic()
                self.step()
                self.longest_s = max(self.longest_s, time.monotonic() - began)
        except (OSError, AssertionError) as error:
            self.failure = error
        finally:
            os.close(self.file)


class Load:
    """Runs within a `with` block. Each write is synced, so all of them must be there afterwards."""

    def __init__(self, folder, seed):
        self.has_ended = threading.Event()
        self.workers = [Worker(folder / f"load-{number}", seed + number, self.has_ended) for number in range(THREADS)]

    def __enter__(self):
        for worker in self.workers:
            worker.start()
        self.until_progress()
        return self

    def __exit__(self, kind, *_):
        self.has_ended.set()
        # After a failure, the workers may wait until the server is killed.
        if kind is None:
            until("the load to end", lambda: not any(worker.is_alive() for worker in self.workers))
            self.require_no_failure()

    def require_no_failure(self):
        failures = [worker.failure for worker in self.workers if worker.failure]
        assert not failures, failures

    def syncs(self):
        self.require_no_failure()
        return sum(worker.syncs for worker in self.workers)

    def until_progress(self):
        """Waits for a sync that has begun after this call."""
        wanted = self.syncs() + THREADS + 1
        until("the load to make progress", lambda: self.syncs() >= wanted)

    def longest_s(self):
        return max(worker.longest_s for worker in self.workers)

    def verify(self, folder):
        for worker in self.workers:
            assert (folder / worker.name).read_bytes() == worker.expected(0, BLOCKS), f"{worker.name} has lost a write"
