"""Clients that write to a project's containers all the time, wherever those run, and remember each acknowledgement.

They use `docker exec`, so a power cut or a stop ends their connections. No write replaces another.
"""

import contextlib
import itertools
import subprocess
import threading
import time
from dataclasses import dataclass

from checks import eventually
from mirror_hosts import SILENCE
from writer_process import DAMAGED, MariaDb, Postgres, SqlServer

RECONNECT_S = 0.2
# Between the recovery of a database and a busy machine, this only ends a wait that is hopeless.
RETURN_LIMIT_S = 120

SQLITE_SHELL = """
import hashlib, sqlite3, sys
database = sqlite3.connect("/data/writes.db", isolation_level=None)
database.create_function("md5", 1, lambda text: hashlib.md5(text.encode()).hexdigest())
database.execute("PRAGMA journal_mode = WAL")
database.execute("PRAGMA synchronous = FULL")
for statement in sys.stdin:
    for row in database.execute(statement):
        print(*row, sep="\\t", flush=True)
"""


class InContainer(SqlServer):
    """An application of `writer_process.py` whose server is a service of the project."""

    slots = 1 << 30
    writes_per_s = 20

    def __init__(self, service):
        self.service = service
        self.client = None

    def open(self, docker, container, log):
        command = [*docker, "exec", "--interactive", container, *self.shell]
        self.client = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        self.recover()

    def close(self):
        if self.client:
            self.client.kill()
            with contextlib.suppress(OSError):
                self.client.communicate()
        self.client = None

    def set_up(self):
        self.query(self.table)

    def recover(self):
        self.query("SELECT 1")


class PostgresRows(InContainer, Postgres):
    # The server that creates the database has no TCP.
    address = ("--host=127.0.0.1", "--username=postgres", "postgres")
    shell = ("psql", "-XqAt", "-F\t", "-vON_ERROR_STOP=1", *address)

    def check(self):
        # Through the open shell, since an engine refuses another `exec` while a backup pauses the container.
        options = " ".join(["--install-missing", "--heapallindexed", "--parent-check", *self.address])
        result = self.query(f"\\! pg_amcheck {options} </dev/null 2>&1 && echo intact\n")
        assert result[-1:] == [["intact"]], result
        return self.read_slots()


class MariaDbRows(InContainer, MariaDb):
    shell = ("mariadb", "--host=127.0.0.1", "--password=test", "-BN", "--unbuffered", "--skip-reconnect", "shop")


class SqliteRows(InContainer):
    shell = ("python3", "-c", SQLITE_SHELL)
    write = MariaDb.write

    def check(self):
        result = self.query("PRAGMA integrity_check")
        assert result == [["ok"]], result
        return self.read_slots()


class Uploads(InContainer):
    shell = ("sh", "-e")
    writes_per_s = 5
    largest_bytes = 20_000

    def __init__(self, service, folder):
        super().__init__(service)
        self.folder = folder

    def query(self, statement):
        print(f"{statement}\necho done", file=self.client.stdin, flush=True)
        lines = []
        for line in self.client.stdout:
            if line == "done\n":
                return lines
            lines.append(line.split())
        raise RuntimeError(f"this command has failed: {statement:.80}")

    def set_up(self):
        pass

    def recover(self):
        self.query(f"cd {self.folder}")

    def write(self, number):
        steps = [f"printf %s {self.content(number)} >partial", "busybox sync partial", f"busybox mv partial {number}"]
        self.query("; ".join([*steps, "busybox sync ."]))

    def check(self):
        files = self.query("busybox find * -name '[0-9]*' -exec busybox md5sum {} + 2>/dev/null || true")
        return {int(name): self.intact(int(name), int(name), digest) for digest, name in files}


@dataclass(frozen=True)
class Write:
    client: str
    number: int
    host: int
    began: float
    acknowledged: float


class Client:
    def __init__(self, project, name, application):
        self.project = project
        self.name = name
        self.application = application
        self.numbers = itertools.count(1)
        self.writes = []
        self.failures = 0

    def find_container(self):
        hosts = self.project.hosts
        for host in filter(hosts.has_power, hosts.numbers):
            with contextlib.suppress(*SILENCE):
                if host not in self.project.unreachable:
                    for container in hosts.running(host, self.project.name, self.application.service):
                        return host, container
        return None

    def connect(self):
        """Returns the host, or None."""
        self.application.close()
        if not (found := self.find_container()):
            return None
        host, container = found
        hosts = self.project.hosts
        with open(hosts.folder / "clients.log", "a") as log, contextlib.suppress(RuntimeError, OSError):
            self.application.open(["docker", "--host", hosts.engines[host - 1]], container, log)
            return host
        return None

    @contextlib.contextmanager
    def connected(self):
        eventually(self.connect, RETURN_LIMIT_S)
        try:
            yield self.application
        finally:
            self.application.close()

    def write_until(self, stop):
        """An error is no acknowledgement, so the client goes on after one."""
        host = None
        while not stop.wait(1 / self.application.writes_per_s if host else RECONNECT_S):
            if host := host or self.connect():
                number = next(self.numbers)
                began = time.monotonic()
                try:
                    self.application.write(number)
                    self.writes.append(Write(self.name, number, host, began, time.monotonic()))
                except (RuntimeError, OSError):
                    self.failures += 1
                    host = None
        self.application.close()

    def lost(self):
        """Runs the application's own check, and returns the acknowledged writes that it lacks."""
        with self.connected() as application:
            found = application.check()
        assert DAMAGED not in found.values(), f"{self.name} has damaged content"
        return [write for write in self.writes if write.number not in found]


@contextlib.contextmanager
def writing(clients):
    stop = threading.Event()
    threads = [threading.Thread(target=client.write_until, args=[stop], daemon=True) for client in clients]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        deadline = time.monotonic() + RETURN_LIMIT_S
        for thread in threads:
            thread.join(deadline - time.monotonic())
    assert not any(thread.is_alive() for thread in threads), "a write hangs"
