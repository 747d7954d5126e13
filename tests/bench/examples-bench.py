"""Measures the first deploy of each application in docs/examples, beside `docker compose up`. All engines are empty."""

import argparse
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from applications import APPLICATIONS, RETURN_LIMIT_S, Application, copy_example
from hosts import SCRIPTS, require
from image_hosts import ImageHosts, image_hosts
from parts import PartOptions, report, run_parts
from ratios import record
from sites import RequestError

ROUNDS = 3
POLL_S = 0.1
# A path that needs all services of the application, and changes nothing.
PAGES = {"wordpress": "/wp-admin/install.php", "php": "/notes", "notes": "/notes"}


def answers(hosts: ImageHosts, name: str, engine: int) -> bool:
    application = APPLICATIONS[name]
    try:
        application.site(hosts.addresses[engine - 1], application.port).request(PAGES[name], limit_s=RETURN_LIMIT_S)
    except RequestError:
        return False
    return True


def copies(hosts: ImageHosts, application: Application, engine: int) -> list[Path]:
    folders = [hosts.host_folder(engine) / "examples" / project for project in application.projects]
    for folder in folders:
        copy_example(folder.name, folder)
    return folders


def runs_all_services(hosts: ImageHosts, application: Application, project: str, engine: int) -> bool:
    services = [it.name for it in application.services if it.project == project and not it.is_job]
    return all(hosts.running(engine, project, service) for service in services)


def poll(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + RETURN_LIMIT_S
    while not holds():
        require(time.monotonic() < deadline, f"waited too long for {what}")
        time.sleep(POLL_S)


def until_it_answers(hosts: ImageHosts, name: str, engine: int, up: Callable[[Path], object]) -> float:
    """The seconds from the first `up` until the application answers on that engine's host.

    Each project gets its `up` once the containers of the one before it run.
    """
    application = APPLICATIONS[name]
    folders = copies(hosts, application, engine)
    os.sync()
    began = time.monotonic()
    with ThreadPoolExecutor(len(folders)) as pool:
        deploys = []
        for folder in folders:
            deploys.append(pool.submit(up, folder))
            poll(f"the containers of {folder.name}", partial(runs_all_services, hosts, application, folder.name, engine))
        poll(f"an answer of {name}", partial(answers, hosts, name, engine))
        took = time.monotonic() - began
    for deploy in deploys:
        deploy.result()
    return took


def one_round(options: PartOptions, name: str) -> list[float]:
    """Compose runs first, since the fleet goes on with copies and backups after its deploy."""
    application = APPLICATIONS[name]
    with image_hosts(options.longshore, options.kinds(3, "modern")) as hosts:
        alone = hosts.add_engine()
        hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *application.images)
        for engine in [*hosts.numbers, alone] if application.network else ():
            hosts.docker(engine, "network", "create", str(application.network))

        compose = [os.environ["LONGSHORE_TEST_COMPOSE"], "--host", hosts.engines[alone - 1], "up", "--detach"]
        theirs = until_it_answers(hosts, name, alone, lambda folder: hosts.run(*compose, cwd=folder))
        hosts.power_off(alone)

        began = time.monotonic()
        ours = until_it_answers(hosts, name, 1, lambda folder: hosts.command("up", cwd=folder))
        report(f"{name} answers after {ours:.1f} s, and `up` ends after {time.monotonic() - began:.1f} s")
    return [ours, theirs]


def compare(options: PartOptions, name: str) -> None:
    rounds = [one_round(options, name) for _ in range(options.scaled(ROUNDS))]
    require(record(f"first deploy of the example {name}", "Compose", "s", rounds, 1.3), "the target is 1.3 times")


def wordpress(options: PartOptions) -> None:
    """WordPress with MariaDB"""
    compare(options, "wordpress")


def php(options: PartOptions) -> None:
    """PHP and nginx behind a proxy of another project"""
    compare(options, "php")


def notes(options: PartOptions) -> None:
    """a build, a migration, PostgreSQL and Redis"""
    compare(options, "notes")


if __name__ == "__main__":
    run_parts(argparse.ArgumentParser(description=__doc__), PartOptions(), [wordpress, php, notes])
