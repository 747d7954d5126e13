"""Clients that write while a fleet is upgraded. They repeat no request, so one failure fails the check."""

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

from fleet import until
from hosts import CheckError, require

REPLY_LIMIT_S = 30
REDIS_PORT = 6380


@dataclass
class Writer:
    """Writes the rows NAME-0, NAME-1 and so on."""

    name: str
    write: Callable[[str], object]
    pause_s: float = 0.05
    acknowledged: list[str] = field(default_factory=list)

    def run(self, stopping: threading.Event) -> None:
        while not stopping.wait(self.pause_s):
            row = f"{self.name}-{len(self.acknowledged)}"
            try:
                self.write(row)
            except (OSError, CheckError) as error:
                raise CheckError(f"the request {row} has failed: {error}") from error
            self.acknowledged.append(row)


def connect(address: str) -> socket.socket:
    return socket.create_connection((address, REDIS_PORT), REPLY_LIMIT_S)


def add_row(connection: socket.socket, row: str) -> None:
    connection.sendall(f"SADD rows {row}\r\n".encode())
    with connection.makefile("rb") as replies:
        reply = replies.readline()
    require(reply == b":1\r\n", f"Redis has answered {reply!r}")


def connect_and_add_row(address: str, row: str) -> None:
    with connect(address) as connection:
        add_row(connection, row)


def until_acknowledged(writer: Writer, running: Future[None]) -> None:
    # The first reply may belong to a request that was under way.
    goal = len(writer.acknowledged) + 2
    until(f"a write of {writer.name}", lambda: running.done() or len(writer.acknowledged) >= goal)
    if running.done():
        running.result()


@contextlib.contextmanager
def writing(writers: list[Writer]) -> Iterator[Callable[[], None]]:
    """Runs the writers. Yields a function that waits until each has completed a new request."""
    stopping = threading.Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        futures = [pool.submit(writer.run, stopping) for writer in writers]

        def until_all_have_written() -> None:
            for writer, running in zip(writers, futures, strict=True):
                until_acknowledged(writer, running)

        try:
            until_all_have_written()
            yield until_all_have_written
            until_all_have_written()
        finally:
            stopping.set()
    for future in futures:
        future.result()
