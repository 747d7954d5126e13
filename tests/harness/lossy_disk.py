"""A disk with a volatile write cache, whose power a test can cut. Needs root.

    ext4 > loop device > one FUSE file > a server process > image file

A power cut loses the page cache, and a random part of the blocks that were written since the last flush.
The disk judges the product's durability, so it shares no code with the product.
"""

import argparse
import contextlib
import ctypes
import errno
import fcntl
import os
import random
import select
import signal
import socket
import stat
import struct
import subprocess
import sys
import time
from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

BLOCK = 4096
# 64 MiB. Like a real cache, a full one makes its oldest blocks durable.
CACHE_BLOCKS = 16384
# Each interval between two flushes draws one of these. Some bugs need a single lost block, and others need nearly all.
LOSS_RATES = (0.1, 0.5, 0.5, 0.9, 1.0)
REQUEST_BYTES = 1 << 20
# A process that waits for a frozen disk cannot be killed. After this time its I/O fails.
FREEZE_LIMIT_S = 60
# The cache is empty at most moments, so a freeze waits this long for the worst one: just before a flush.
FLUSH_WAIT_S = 0.05
REPLY_LIMIT_S = 120
RELEASE_LIMIT_S = 30

# From linux/fuse.h, protocol 7.31.
FUSE_GETATTR = 3
FUSE_OPEN = 14
FUSE_READ = 15
FUSE_WRITE = 16
FUSE_STATFS = 17
FUSE_RELEASE = 18
FUSE_FSYNC = 20
FUSE_FLUSH = 25
FUSE_INIT = 26
FUSE_WITHOUT_REPLY = (2, 36, 42)  # FORGET, INTERRUPT, BATCH_FORGET
FUSE_FEATURES = 1 << 5 | 1 << 15 | 1 << 22  # BIG_WRITES, ASYNC_DIO, MAX_PAGES
FOPEN_DIRECT_IO = 1
REQUEST_HEADER = struct.Struct("=IIQ24x")
REPLY_HEADER = struct.Struct("=IiQ")
TRANSFER = struct.Struct("=8xQI20x")

# From linux/loop.h, linux/fs.h, sys/mount.h and linux/prctl.h.
LOOP_CONFIGURE = 0x4C0A
LOOP_CTL_GET_FREE = 0x4C82
LO_FLAGS_AUTOCLEAR = 4
LO_FLAGS_DIRECT_IO = 16
FITHAW = 0xC0045878
MNT_DETACH = 2
PR_SET_IO_FLUSHER = 57

LIBC = ctypes.CDLL(None, use_errno=True)


class DiskError(Exception):
    """The lossy disk itself has failed."""


def mount(source: str, target: Path, kind: str, options: str) -> None:
    if LIBC.mount(source.encode(), bytes(target), kind.encode(), ctypes.c_ulong(0), options.encode()) != 0:
        raise DiskError(f"cannot mount {source} on {target}: {os.strerror(ctypes.get_errno())}")


def detach(target: Path) -> bool:
    """Unmounts it with all mounts below it, even if they are busy. False if nothing was mounted."""
    return bool(LIBC.umount2(bytes(target), MNT_DETACH) == 0)


@contextlib.contextmanager
def opened(path: Path | str, flags: int) -> Iterator[int]:
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


class Files:
    """The files of a disk. They hold all its state, so one process can cut the power that another has switched on."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.image = folder / "image"
        self.fuse_file = folder / "device"
        self.mount_link = folder / "mount-point"
        self.next_seed = folder / "seed"
        self.log = folder / "log"

    @contextlib.contextmanager
    def control_address(self) -> Iterator[str]:
        # The path of a unix socket has at most 107 bytes, and the folder's may have more.
        with opened(self.folder, os.O_PATH) as folder:
            yield f"/proc/self/fd/{folder}/control"

    def unmount(self) -> None:
        """Call this only when the FUSE connection has ended, or it writes the page cache to the disk."""
        detach(self.fuse_file)
        path = self.mount_link.readlink()
        # A file system that `fsfreeze` has frozen would keep its loop device.
        with contextlib.suppress(OSError), opened(path, os.O_RDONLY) as root:
            if os.path.ismount(path):
                fcntl.ioctl(root, FITHAW)
        if detach(path):
            # Removing a mount point also unmounts the copies in other mount namespaces.
            with contextlib.suppress(OSError):
                path.rmdir()
            path.mkdir(exist_ok=True)


# ---- the server ----------------------------------------------------------------------------------------------------


class WriteCache:
    """The image has the newest data. For each block that a power cut would lose, this keeps the value that would remain."""

    def __init__(self, image: int, seed: int) -> None:
        self.image = image
        self.random = random.Random(seed)
        self.loss_rate = self.random.choice(LOSS_RATES)
        self.durable: OrderedDict[int, bytes] = OrderedDict()
        self.flushes = 0

    def write(self, offset: int, data: memoryview) -> None:
        if offset % BLOCK or len(data) % BLOCK:
            raise DiskError(f"a write of {len(data)} bytes at {offset} is not aligned")
        before = os.pread(self.image, len(data), offset)
        for at in range(0, len(data), BLOCK):
            if self.random.random() >= self.loss_rate:
                self.durable.pop(offset + at, None)
            elif offset + at not in self.durable:
                self.durable[offset + at] = before[at : at + BLOCK]
        while len(self.durable) > CACHE_BLOCKS:
            self.durable.popitem(last=False)
        self.store(offset, data)

    def store(self, offset: int, data: bytes | memoryview) -> None:
        if os.pwrite(self.image, data, offset) != len(data):
            raise DiskError("a write to the image was cut short; its file system may be full")

    def flush(self) -> None:
        self.durable.clear()
        self.loss_rate = self.random.choice(LOSS_RATES)
        self.flushes += 1

    def lose(self) -> int:
        """Returns the number of blocks that have lost their newest value."""
        lost = 0
        while self.durable:
            offset, value = self.durable.popitem()
            lost += os.pread(self.image, BLOCK, offset) != value
            self.store(offset, value)
        return lost


class Server:
    """Serves the disk from power-on to the cut. No other process has its /dev/fuse, so its death fails all I/O."""

    def __init__(self, files: Files, seed: int) -> None:
        self.files = files
        self.size = files.image.stat().st_size
        self.cache = WriteCache(os.open(files.image, os.O_RDWR), seed)
        fcntl.flock(self.cache.image, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self.buffer = memoryview(bytearray(REQUEST_BYTES + BLOCK))
        self.fuse = open("/dev/fuse", "r+b", buffering=0)  # noqa: SIM115
        os.set_blocking(self.fuse.fileno(), False)
        self.control = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with files.control_address() as address:
            Path(address).unlink(missing_ok=True)
            self.control.bind(address)
        self.control.listen()
        self.frozen_at: float | None = None
        self.is_on = True

    def run(self, owner: int | None) -> None:
        """Ends with the cut, with SIGTERM, or with the process `owner`."""
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        # Keeps this process from waiting for the dirty pages that only it can clean. It needs CAP_SYS_RESOURCE.
        LIBC.prctl(PR_SET_IO_FLUSHER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        owners = [os.pidfd_open(owner)] if owner else []
        try:
            options = f"fd={self.fuse.fileno()},rootmode={stat.S_IFREG:o},user_id=0,group_id=0,allow_other"
            mount("lossy-disk", self.files.fuse_file, "fuse", options)
            print("ready", flush=True)
            while self.is_on:
                self.serve_next(owners)
        finally:
            if self.is_on:
                self.cut()

    def serve_next(self, owners: list[int]) -> None:
        watched = [self.control.fileno(), *owners]
        if self.frozen_at is None:
            watched.append(self.fuse.fileno())
        elif time.monotonic() > self.frozen_at + FREEZE_LIMIT_S:
            self.fuse.close()

        ready = select.select(watched, [], [], 1)[0]
        if self.control.fileno() in ready:
            self.obey()
        elif owners and owners[0] in ready:
            self.cut()
        elif ready:
            self.answer()

    def obey(self) -> None:
        connection, _ = self.control.accept()
        with connection:
            command = connection.recv(16)
            result = self.cache.flushes
            if command == b"freeze":
                self.freeze()
            elif command == b"cut":
                result = self.cut()
            with contextlib.suppress(BrokenPipeError):
                connection.send(str(result).encode())

    def freeze(self) -> None:
        deadline = time.monotonic() + FLUSH_WAIT_S
        while self.frozen_at is None and (left_s := deadline - time.monotonic()) > 0:
            if select.select([self.fuse], [], [], left_s)[0]:
                self.answer(freezes_at_flush=True)
        self.frozen_at = self.frozen_at or time.monotonic()

    def cut(self) -> int:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        self.is_on = False
        self.fuse.close()
        try:
            return self.cache.lose()
        finally:
            self.files.unmount()
            self.control.close()
            os.close(self.cache.image)

    def answer(self, freezes_at_flush: bool = False) -> None:
        try:
            os.readv(self.fuse.fileno(), [self.buffer])
        except BlockingIOError:
            return
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise
            # Somebody has unmounted the disk. The cache stays until the cut.
            self.frozen_at = time.monotonic()
            return
        length, opcode, unique = REQUEST_HEADER.unpack_from(self.buffer)
        if opcode in FUSE_WITHOUT_REPLY:
            return
        if opcode == FUSE_FSYNC and freezes_at_flush and self.cache.durable:
            self.frozen_at = time.monotonic()
            return
        reply = self.execute(opcode, self.buffer[REQUEST_HEADER.size : length])
        header = REPLY_HEADER.pack(REPLY_HEADER.size + len(reply or b""), -errno.ENOSYS if reply is None else 0, unique)
        # ENOENT: the request was interrupted.
        with contextlib.suppress(FileNotFoundError):
            os.writev(self.fuse.fileno(), [header, reply or b""])

    def execute(self, opcode: int, body: memoryview) -> bytes | None:
        """None for a request that the disk does not support, such as a discard."""
        if opcode == FUSE_WRITE:
            offset, size = TRANSFER.unpack_from(body)
            self.cache.write(offset, body[TRANSFER.size :])
            return struct.pack("=I4x", size)
        if opcode == FUSE_FSYNC:
            # After one ENOSYS, the kernel would report success and send no more flushes.
            self.cache.flush()
            return b""
        if opcode == FUSE_READ:
            offset, size = TRANSFER.unpack_from(body)
            return os.pread(self.cache.image, size, offset)
        if opcode == FUSE_INIT:
            pages = REQUEST_BYTES // BLOCK
            return struct.pack("=IIIIHHIIH34x", 7, 31, 0, FUSE_FEATURES, 64, 48, REQUEST_BYTES, 1, pages)
        if opcode == FUSE_GETATTR:
            valid_s = 1 << 30
            return struct.pack("=Q8xQQQ36xII12xI4x", valid_s, 1, self.size, self.size // 512, stat.S_IFREG | 0o600, 1, BLOCK)
        if opcode == FUSE_OPEN:
            return struct.pack("=8xI4x", FOPEN_DIRECT_IO)
        if opcode == FUSE_STATFS:
            return struct.pack("=40xIII28x", BLOCK, 255, BLOCK)
        if opcode in (FUSE_FLUSH, FUSE_RELEASE):
            return b""
        return None


# ---- the switches --------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class LoopDevice:
    name: str
    # The kernel gives a device a new sequence number whenever it attaches or detaches a file.
    sequence: str

    def is_attached(self) -> bool:
        try:
            return Path(f"/sys/block/{self.name}/diskseq").read_text() == self.sequence
        except FileNotFoundError:
            return False


@contextlib.contextmanager
def loop_device(file: Path) -> Iterator[LoopDevice]:
    """The kernel detaches the device when the block has ended and nothing has it mounted."""
    # Without the size from a `stat`, the device would be empty.
    file.stat()
    with opened(file, os.O_RDWR | os.O_DIRECT) as backing, opened("/dev/loop-control", os.O_RDWR) as control:
        configuration = struct.pack("=II52xI240x", backing, BLOCK, LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO)
        while True:
            name = f"loop{fcntl.ioctl(control, LOOP_CTL_GET_FREE)}"
            with opened(f"/dev/{name}", os.O_RDWR) as device:
                try:
                    fcntl.ioctl(device, LOOP_CONFIGURE, configuration)
                except OSError as error:
                    # Another process has taken the same free device.
                    if error.errno == errno.EBUSY:
                        continue
                    raise
                if Path(f"/sys/block/{name}/loop/dio").read_text().strip() != "1":
                    raise DiskError(f"/dev/{name} does not use direct I/O")
                yield LoopDevice(name, Path(f"/sys/block/{name}/diskseq").read_text())
                return


class Switch:
    """Switches the power of a disk that exists."""

    def __init__(self, folder: Path) -> None:
        self.files = Files(folder.resolve())
        # The server ends with this process.
        self.owner: int | None = None
        self.server: subprocess.Popen[bytes] | None = None
        self.devices: list[LoopDevice] = []

    def ask(self, command: str) -> int | None:
        """None if the power is off."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection, self.files.control_address() as address:
            connection.settimeout(REPLY_LIMIT_S)
            try:
                connection.connect(address)
            except (ConnectionRefusedError, FileNotFoundError):
                return None
            connection.send(command.encode())
            reply = connection.recv(32)
        if not reply:
            raise DiskError(f"the disk's server has failed during `{command}`; see {self.files.log}")
        return int(reply)

    def flushes(self) -> int | None:
        """The number of flushes since power-on, or None if the power is off."""
        return self.ask("flushes")

    def power_on(self) -> None:
        """Mounts the disk, unless its power is on. ext4 replays its journal."""
        if self.flushes() is not None:
            return
        try:
            self.start_server()
            with loop_device(self.files.fuse_file) as device:
                self.devices = [*filter(LoopDevice.is_attached, self.devices), device]
                self.require_flushes(device)
                mount(f"/dev/{device.name}", self.files.mount_link.readlink(), "ext4", "errors=remount-ro,noinit_itable")
        except BaseException:
            self.power_off()
            raise
        finally:
            detach(self.files.fuse_file)

    def start_server(self) -> None:
        seed = int(self.files.next_seed.read_text())
        self.files.next_seed.write_text(str(random.Random(seed).getrandbits(63)))
        command: list[str | Path] = [
            sys.executable,
            "-IS",
            Path(__file__).resolve(),
            "serve",
            self.files.folder,
            f"--seed={seed}",
        ]
        if self.owner:
            command.append(f"--owner={self.owner}")
        with open(self.files.log, "a") as log:
            # In its own session, the server survives a signal to the test's process group, and cleans up.
            self.server = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, cwd="/", start_new_session=True
            )
        assert self.server.stdout
        with self.server.stdout as output:
            if not output.readline():
                raise DiskError(f"the disk's server did not start:\n{self.files.log.read_text()}")

    def require_flushes(self, device: LoopDevice) -> None:
        before = self.flushes()
        with opened(f"/dev/{device.name}", os.O_RDWR) as descriptor:
            os.fsync(descriptor)
        if self.flushes() == before:
            raise DiskError(f"a flush of /dev/{device.name} did not arrive; see /sys/block/{device.name}/queue/write_cache")

    def freeze(self) -> float:
        """The moment of the cut: the disk answers no more requests. Returns that moment on the clock of `time.monotonic`."""
        if self.ask("freeze") is None:
            raise DiskError(f"the disk in {self.files.folder} has no power; if its server has failed, see {self.files.log}")
        return time.monotonic()

    def cut(self) -> int:
        """Applies the loss, fails all waiting I/O and unmounts. Returns the number of lost blocks."""
        self.freeze()
        return self.power_off()

    def power_off(self) -> int:
        """As `cut`, but it also accepts a disk that has no power."""
        lost = self.ask("cut")
        if lost is None:
            self.files.unmount()
        if self.server:
            self.server.wait()
        return lost or 0


def create(folder: Path, size_bytes: int, seed: int, path: Path) -> None:
    files = Files(folder)
    folder.mkdir(parents=True, exist_ok=True)
    with open(files.image, "xb") as image:
        image.truncate(size_bytes // BLOCK * BLOCK)
    subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-b", str(BLOCK), "-O", "has_journal", files.image], check=True)
    path.mkdir(exist_ok=True)
    files.mount_link.symlink_to(path.resolve())
    files.fuse_file.touch()
    files.next_seed.write_text(str(seed))


class LossyDisk(Switch):
    """A new disk with ext4, mounted on `path` within a `with` block. Its `image` stays in `folder`.

    with LossyDisk(folder, 1 << 30, seed) as disk:
        ...             # start processes that write to disk.path
        disk.freeze()
        ...             # kill them, but do not wait for them
        disk.cut()
        disk.power_on()
    """

    def __init__(self, folder: Path, size_bytes: int, seed: int) -> None:
        super().__init__(folder)
        self.owner = os.getpid()
        self.path = self.files.folder / "mount"
        self.image = self.files.image
        create(self.files.folder, size_bytes, seed, self.path)

    def __enter__(self) -> Self:
        self.power_on()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.power_off()
        deadline = time.monotonic() + RELEASE_LIMIT_S
        while error is None and (busy := [device.name for device in self.devices if device.is_attached()]):
            if time.monotonic() > deadline:
                raise DiskError(f"{', '.join(busy)} is still in use; end the processes that have files open in {self.path}")
            time.sleep(0.01)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", choices=["create", "on", "freeze", "cut", "serve"], help="`cut` prints the lost blocks")
    parser.add_argument("folder", type=Path, help="folder for the image and the state of the disk")
    parser.add_argument("--gib", type=int, default=1, help="size, for `create`")
    parser.add_argument("--mount-point", type=Path, help="for `create` (default: FOLDER/mount)")
    parser.add_argument("--seed", type=int, default=0, help="for `create`")
    parser.add_argument("--owner", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()

    switch = Switch(options.folder)
    if options.command == "create":
        create(options.folder, options.gib << 30, options.seed, options.mount_point or options.folder / "mount")
    elif options.command == "on":
        switch.power_on()
    elif options.command == "freeze":
        switch.ask("freeze")
    elif options.command == "cut":
        print(switch.power_off())
    else:
        Server(switch.files, options.seed).run(options.owner)


if __name__ == "__main__":
    main()
