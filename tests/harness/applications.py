"""The applications in docs/examples, as the benchmarks see them."""

import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from hosts import SCRIPTS
from sites import Guestbook, Notes, RequestError, Site, WordPress

# How long an application may take to answer after a step. A database may have to recover from a crash.
RETURN_LIMIT_S = 120


@dataclass(frozen=True)
class Service:
    project: str
    name: str
    # Whether requests may fail during its update: two containers cannot share its data.
    has_data: bool = False
    is_job: bool = False


@dataclass(frozen=True)
class Application:
    site: Callable[[str, int], Site]
    port: int
    images: tuple[str, ...]
    # In the order in which their projects start. The first project has the data.
    services: tuple[Service, ...]
    network: str | None = None

    @property
    def projects(self) -> list[str]:
        return list(dict.fromkeys(service.project for service in self.services))


APPLICATIONS = {
    "wordpress": Application(
        WordPress,
        8080,
        ("mariadb", "wordpress"),
        (Service("wordpress", "db", has_data=True), Service("wordpress", "wordpress", has_data=True)),
    ),
    "php": Application(
        Guestbook,
        8081,
        ("nginx", "php-fpm"),
        (Service("php", "fpm", has_data=True), Service("php", "web"), Service("edge", "proxy")),
        network="edge",
    ),
    "notes": Application(
        Notes,
        8000,
        ("postgres", "python", "redis"),
        (
            Service("notes", "db", has_data=True),
            Service("notes", "redis", has_data=True),
            Service("notes", "migrate", is_job=True),
            Service("notes", "worker"),
            Service("notes", "web"),
        ),
    ),
}


def when_it_answers(action: Callable[[], None]) -> None:
    """Repeats only after failed requests. An answer that lacks data fails at once."""
    deadline = time.monotonic() + RETURN_LIMIT_S
    while True:
        try:
            return action()
        except RequestError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.3)


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    def check() -> None:
        if not holds():
            raise RequestError(f"waited too long for {what}")

    when_it_answers(check)


def copy_example(project: str, to: Path) -> None:
    shutil.copytree(SCRIPTS.parent / "docs" / "examples" / project, to, ignore=shutil.ignore_patterns("data", "uploads"))
