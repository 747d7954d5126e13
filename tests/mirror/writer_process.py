"""One writer of `writers.py`: an application, and a loop that writes to it and logs each acknowledgement.

    writer_process.py KIND DATA WORK sync|no-sync set-up|run

Write N replaces slot N % slots, so the data stays small. Its content follows from N.
With `run`, each line of standard input is a command: `check`, or `write FIRST`. The process ends with its input.
"""

import hashlib
import itertools
import json
import os
import queue
import socket
import sqlite3
import subprocess
import sys
import threading
import time
from abc import ABC, abstractmethod
from pathlib import Path

# In place of a write's number: the slot has content that no write had.
DAMAGED = -1


def digest(data: bytes) -> str:
    return hashlib.md5(data).hexdigest()


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=sys.stderr)


class Application(ABC):
    slots = 1000
    writes_per_s = 50
    # Large enough that some rows span two blocks.
    largest_bytes = 1500

    def __init__(self, data: Path, work: Path, syncs: bool) -> None:
        self.data = data
        self.work = work
        self.syncs = syncs

    def content(self, number: int) -> str:
        size = 16 + number * 7919 % self.largest_bytes
        return f"{number}:{hashlib.shake_128(str(number).encode()).hexdigest(size // 2)}"

    def intact(self, slot: int, number: int, found_digest: str) -> int:
        is_intact = number % self.slots == slot and found_digest == digest(self.content(number).encode())
        return number if is_intact else DAMAGED

    @abstractmethod
    def set_up(self) -> None: ...

    @abstractmethod
    def recover(self) -> None: ...

    @abstractmethod
    def write(self, number: int) -> None:
        """Returns when the application has acknowledged the write."""

    @abstractmethod
    def check(self) -> dict[int, int]:
        """Runs the application's own check, and returns the number of the write in each slot."""


class SqlServer(Application):
    """The database's own command line is the client, so Python needs no driver."""

    table = "CREATE TABLE writes (slot int PRIMARY KEY, number bigint NOT NULL UNIQUE, content text NOT NULL)"

    def start(self, server: list[str | Path], address: Path) -> None:
        address.unlink(missing_ok=True)
        self.server = subprocess.Popen(server, stdin=subprocess.DEVNULL, stdout=sys.stderr)
        while not self.is_ready(address):
            if self.server.poll() is not None:
                raise RuntimeError(f"the server exited with {self.server.returncode} during its recovery")
            time.sleep(0.01)

    def is_ready(self, address: Path) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(address)) == 0

    def connect(self, *client: str | Path) -> None:
        """The client must exit at the first error."""
        self.client = subprocess.Popen(client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def query(self, statement: str) -> list[list[str]]:
        assert self.client.stdin and self.client.stdout
        print(f"{statement};\nSELECT 'done';", file=self.client.stdin, flush=True)
        rows: list[list[str]] = []
        for line in self.client.stdout:
            if line == "done\n":
                return rows
            rows.append(line.rstrip("\n").split("\t"))
        raise RuntimeError(f"this statement has failed: {statement:.80}")

    def read_slots(self) -> dict[int, int]:
        rows = self.query("SELECT slot, number, md5(content) FROM writes")
        slots = {int(slot): self.intact(int(slot), int(number), found) for slot, number, found in rows}
        if len(slots) != len(rows):
            raise RuntimeError("a primary key occurs twice")
        return slots


class Postgres(SqlServer):
    # PostgreSQL refuses to run as root. In a user namespace it has another name, and can still reach root's folders.
    as_user = ("unshare", "--map-user=nobody")

    def program(self, name: str) -> Path:
        return max(Path("/usr/lib/postgresql").glob("*/bin/pg_amcheck")).with_name(name)

    def set_up(self) -> None:
        options = ["--username=writer", "--auth=trust", "--no-locale", "--data-checksums", "--wal-segsize=1", "--no-sync"]
        run(*self.as_user, self.program("initdb"), *options, self.data)
        self.recover()
        self.query(f"CREATE EXTENSION amcheck; {self.table}")
        self.query("CHECKPOINT")

    def recover(self) -> None:
        # The process ids in these files belong to an earlier boot.
        (self.data / "postmaster.pid").unlink(missing_ok=True)
        (self.work / ".s.PGSQL.5432.lock").unlink(missing_ok=True)
        settings = {
            "listen_addresses": "",
            "unix_socket_directories": self.work,
            "port": 5432,
            "shared_buffers": "4MB",
            "max_connections": 5,
            "min_wal_size": "4MB",
            "max_wal_size": "8MB",
            "autovacuum": "off",
            # The IPC namespace frees this memory after a kill. /dev/shm would keep it.
            "dynamic_shared_memory_type": "sysv",
            "recovery_init_sync_method": "syncfs",
            "fsync": "on" if self.syncs else "off",
        }
        options = [f"--{name}={value}" for name, value in settings.items()]
        self.start([*self.as_user, self.program("postgres"), "-D", self.data, *options], self.work / ".s.PGSQL.5432")
        self.connect(self.program("psql"), "-XqAt", "-F\t", "-vON_ERROR_STOP=1", self.connection())

    def connection(self) -> str:
        return f"host={self.work} port=5432 user=writer dbname=postgres"

    def is_ready(self, address: Path) -> bool:
        # The server listens during its recovery, and refuses clients. pg_ctl reads the same line.
        try:
            return "\nready" in (self.data / "postmaster.pid").read_text()
        except FileNotFoundError:
            return False

    def write(self, number: int) -> None:
        # Some cuts should hit these two.
        if number % 200 == 0:
            self.query("VACUUM writes")
        if number % 200 == 100:
            self.query("CHECKPOINT")
        row = f"({number % self.slots}, {number}, '{self.content(number)}')"
        self.query(
            f"INSERT INTO writes VALUES {row} ON CONFLICT (slot) DO UPDATE SET number = {number}, content = excluded.content"
        )

    def check(self) -> dict[int, int]:
        run(self.program("pg_amcheck"), "--heapallindexed", "--parent-check", self.connection())
        return self.read_slots()


class MariaDb(SqlServer):
    def options(self) -> list[str]:
        return [
            "--no-defaults",
            f"--datadir={self.data}",
            f"--tmpdir={self.work}",
            # 10.11.14 does not repair a torn first page of a table's own file, although its doublewrite buffer has that page.
            "--innodb-file-per-table=0",
            "--innodb-buffer-pool-size=16M",
            "--innodb-log-file-size=8M",
            "--innodb-log-buffer-size=2M",
            "--innodb-buffer-pool-load-at-startup=0",
            "--aria-pagecache-buffer-size=1M",
            "--key-buffer-size=64K",
            f"--innodb-flush-log-at-trx-commit={1 if self.syncs else 0}",
        ]

    def set_up(self) -> None:
        run("mariadb-install-db", *self.options(), "--skip-test-db", "--skip-name-resolve")
        self.recover()
        self.query(f"{self.table} ENGINE=InnoDB")
        self.server.terminate()
        self.server.wait()

    def recover(self) -> None:
        address = self.work / "mariadb.sock"
        options = [
            "--user=root",
            "--skip-networking",
            "--skip-grant-tables",
            f"--socket={address}",
            f"--pid-file={self.work}/pid",
        ]
        self.start(["/usr/sbin/mariadbd", *self.options(), *options], address)
        self.connect("mariadb", "--no-defaults", f"--socket={address}", "-BN", "--unbuffered", "--skip-reconnect", "mysql")

    def write(self, number: int) -> None:
        self.query(f"REPLACE INTO writes VALUES ({number % self.slots}, {number}, '{self.content(number)}')")

    def check(self) -> dict[int, int]:
        result = self.query("CHECK TABLE writes EXTENDED")
        if [row[2:] for row in result] != [["status", "OK"]]:
            raise RuntimeError(f"CHECK TABLE reports {result}")
        return self.read_slots()


class Sqlite(Application):
    def set_up(self) -> None:
        self.recover()
        self.database.execute("PRAGMA journal_mode = WAL")
        self.database.execute(SqlServer.table)
        self.database.close()

    def recover(self) -> None:
        self.database = sqlite3.connect(self.data / "writes.db", isolation_level=None)
        self.database.execute(f"PRAGMA synchronous = {'FULL' if self.syncs else 'NORMAL'}")

    def write(self, number: int) -> None:
        self.database.execute("REPLACE INTO writes VALUES (?, ?, ?)", (number % self.slots, number, self.content(number)))

    def check(self) -> dict[int, int]:
        result = self.database.execute("PRAGMA integrity_check").fetchall()
        if result != [("ok",)]:
            raise RuntimeError(f"integrity_check reports {result}")
        rows = self.database.execute("SELECT slot, number, CAST(content AS blob) FROM writes")
        return {slot: self.intact(slot, number, digest(content)) for slot, number, content in rows}


class Uploads(Application):
    slots = 300
    writes_per_s = 20
    largest_bytes = 60_000

    def set_up(self) -> None:
        pass

    def recover(self) -> None:
        self.folder = os.open(self.data, os.O_RDONLY)
        (self.data / "partial").unlink(missing_ok=True)

    def write(self, number: int) -> None:
        with open(self.data / "partial", "x") as file:
            file.write(self.content(number))
            file.flush()
            if self.syncs:
                os.fsync(file.fileno())
        os.rename(self.data / "partial", self.data / str(number % self.slots))
        if self.syncs:
            os.fsync(self.folder)

    def check(self) -> dict[int, int]:
        slots = {}
        for file in self.data.iterdir():
            content = file.read_bytes()
            number = content.partition(b":")[0]
            slot = int(file.name)
            slots[slot] = self.intact(slot, int(number), digest(content)) if number.isdigit() else DAMAGED
        return slots


APPLICATIONS: dict[str, type[Application]] = {"postgres": Postgres, "mariadb": MariaDb, "sqlite": Sqlite, "uploads": Uploads}


def write_forever(application: Application, first: int) -> None:
    with open(application.work / "acknowledged", "a", buffering=1) as log:
        for number in itertools.count(first):
            began = time.monotonic()
            try:
                application.write(number)
            except Exception:
                log.write(f"failed {time.monotonic()}\n")
                raise
            log.write(f"{number} {time.monotonic()}\n")
            if number == first:
                print(json.dumps("writing"), flush=True)
            time.sleep(max(0, began + 1 / application.writes_per_s - time.monotonic()))


def read_commands(commands: queue.Queue[str]) -> None:
    # Without the buffer of sys.stdin, whose lock would make Python abort at its exit.
    while command := os.read(0, 100):
        commands.put(command.decode())
    # The test has died. This is the first process of a PID namespace, so the kernel kills the server too.
    os._exit(1)


def main(kind: str, data: str, work: str, syncs: str, action: str) -> None:
    commands: queue.Queue[str] = queue.Queue()
    threading.Thread(target=read_commands, args=[commands], daemon=True).start()
    application = APPLICATIONS[kind](Path(data), Path(work), syncs == "sync")
    if action == "set-up":
        application.set_up()
        print(json.dumps("set up"), flush=True)
        return

    application.recover()
    while (command := commands.get().split()) == ["check"]:
        print(json.dumps(list(application.check().items())), flush=True)
    write_forever(application, int(command[1]))


if __name__ == "__main__":
    main(*sys.argv[1:])
