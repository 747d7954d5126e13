"""Takes the applications in docs/examples through their life cycle. After every step, each row and file must be there.

Usage: applications-bench.py LONGSHORE DOCKER_COMPOSE [wordpress|php|notes]...
"""

import contextlib
import json
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from applications import APPLICATIONS, Application, Service, copy_example, when_it_answers
from fleet import until
from hosts import NUMBERS, SCRIPTS, CheckError, Hosts, require, running_hosts
from sites import RequestError

# Each of three clients pauses this long between its writes.
LOAD_PAUSE_S = 0.1


class LifeCycle:
    """Compose and `longshore` both run on the first host, in the same folders."""

    def __init__(self, hosts: Hosts, compose: str, application: Application) -> None:
        self.hosts, self.compose_program, self.application = hosts, compose, application
        self.site = application.site(hosts.addresses[0], application.port)
        self.projects = application.projects
        self.overrides: dict[str, dict[str, object]] = {project: {} for project in self.projects}
        # Of each project, the ids and names of the containers that Compose has created.
        self.composed: dict[str, dict[str, str]] = {}
        self.remark = ""

    def folder(self, project: str) -> Path:
        return Path(self.hosts.folder, "examples", project)

    def running(self, number: int) -> set[str]:
        return set(self.hosts.docker(number, "ps", "--quiet", "--no-trunc").split())

    def deploy(self, project: str, *options: str, code: int = 0) -> str:
        ended = self.hosts.command("deploy", *options, cwd=self.folder(project), code=code)
        return ended.stdout + ended.stderr

    def override(self, project: str, services: dict[str, object]) -> None:
        (self.folder(project) / "compose.override.yaml").write_text(json.dumps({"services": services}))

    @contextlib.contextmanager
    def load_unless_it_has_data(self, service: Service) -> Iterator[None]:
        """Writes rows through every host. No write may fail."""
        if service.has_data:
            yield
            return
        enough, before = threading.Event(), len(self.site.rows)
        errors: list[RequestError] = []

        def write(address: str) -> None:
            while not enough.wait(LOAD_PAUSE_S):
                try:
                    self.site.write_row(address)
                except RequestError as error:
                    errors.append(error)

        with ThreadPoolExecutor(len(NUMBERS)) as pool:
            clients = [pool.submit(write, address) for address in self.hosts.addresses]
            try:
                time.sleep(1)
                yield
                time.sleep(2)
            finally:
                enough.set()
        for client in clients:
            client.result()
        self.remark = f"{len(errors)} of {len(errors) + len(self.site.rows) - before} requests failed"
        require(not errors, f"{self.remark}: {errors[:3]}")

    def compose_up(self) -> None:
        if self.application.network:
            for number in NUMBERS:
                self.hosts.docker(number, "network", "create", self.application.network)
        for project in self.projects:
            copy_example(project, self.folder(project))
            compose = partial(self.hosts.run, self.compose_program, "--host", self.hosts.engines[0], cwd=self.folder(project))
            compose("up", "--detach")
            listed = compose("ps", "--no-trunc", "--format", "{{.ID}} {{.Name}}").stdout
            self.composed[project] = dict(line.split() for line in listed.splitlines())
            require(self.composed[project], f"Compose runs no container of {project}")
        when_it_answers(self.site.set_up)

    def refusal(self) -> None:
        before = [self.running(number) for number in NUMBERS]
        for project in self.projects:
            said = self.deploy(project, code=1)
            unnamed = [name for name in [*self.composed[project].values(), "--take-over"] if name not in said]
            require(not unnamed, f"the refusal does not name {unnamed}:\n{said}")
        require([self.running(number) for number in NUMBERS] == before, "a refused deploy has started or stopped containers")

    def take_over(self) -> None:
        for project in self.projects:
            self.deploy(project, "--take-over")
        self.require_compose_stopped()

    def require_compose_stopped(self) -> None:
        running = self.running(1)
        names = [name for containers in self.composed.values() for it, name in containers.items() if it in running]
        require(not names, f"Compose's containers run beside Longshore's: {names}")

    def update(self, service: Service) -> None:
        marker = f"REVISION={time.time_ns()}"
        self.overrides[service.project][service.name] = {"environment": [marker]}
        self.override(service.project, self.overrides[service.project])
        with self.load_unless_it_has_data(service):
            self.deploy(service.project)
        number = int(self.hosts.project(service.project)["host"].removeprefix("p"))
        containers = self.hosts.docker(number, "ps", "--quiet", *(["--all"] if service.is_job else [])).split()
        variables = self.hosts.docker(number, "inspect", "--format", "{{.Config.Env}}", *containers)
        require(marker in variables, f"no container of {service.name} has the new variable")

    def failed_update(self, service: Service) -> None:
        broken = {"entrypoint": ["sh", "-c", "echo this version is broken; exit 1"]}
        self.override(service.project, {**self.overrides[service.project], service.name: broken})
        try:
            with self.load_unless_it_has_data(service):
                said = self.deploy(service.project, code=1)
        finally:
            self.override(service.project, self.overrides[service.project])
        require("this version is broken" in said, f"the deploy does not show the container's output:\n{said}")

    def stop_and_start(self) -> None:
        names = [
            container["name"]
            for service in self.application.services
            if not service.is_job
            for view in self.hosts.project(service.project)["services"]
            if view["name"] == service.name
            for container in view["containers"]
        ]
        self.hosts.command("op", "stop", *names)
        until("the containers to stop", lambda: not any(self.running(number) for number in NUMBERS))
        self.hosts.command("op", "start", *names)

    def reboot(self) -> None:
        self.hosts.reboot()
        when_it_answers(self.site.verify)
        self.require_compose_stopped()

    def move(self) -> None:
        self.hosts.command("session", "move", self.projects[0], "--to", "p2")
        when_it_answers(self.site.verify)
        homes = {project: self.hosts.project(project)["host"] for project in self.projects}
        require(set(homes.values()) == {"p2"}, f"not all projects are on p2: {homes}")

    def restore(self) -> None:
        self.hosts.command("point", "create", self.projects[0])
        rows, files = list(self.site.rows), dict(self.site.files)
        # The restore must take these away again.
        self.site.write()
        self.hosts.command("point", "restore", self.projects[0])
        self.site.rows, self.site.files = rows, files

    def steps(self) -> Iterator[tuple[str, Callable[[], None]]]:
        services = self.application.services
        yield "docker compose up", self.compose_up
        yield "deploy refuses", self.refusal
        yield "deploy --take-over", self.take_over
        for service in services:
            yield f"update of {service.name}", partial(self.update, service)
        for service in (services[0], services[-1]):
            yield f"failed update of {service.name}", partial(self.failed_update, service)
        yield "op stop, op start", self.stop_and_start
        yield "power cut of all hosts", self.reboot
        yield "session move", self.move
        # The folder beside the compose file still has the data from before the move.
        yield f"update of {services[0].name} after the move", partial(self.update, services[0])
        yield "point create, point restore", self.restore
        yield f"update of {services[0].name} after the restore", partial(self.update, services[0])

    def step(self, name: str, action: Callable[[], None]) -> None:
        began, self.remark = time.monotonic(), ""
        try:
            action()
            when_it_answers(self.site.verify)
            took = time.monotonic() - began
            found = f"{len(self.site.rows)} rows, {len(self.site.files)} files"
            self.site.write()
            when_it_answers(self.site.verify)
        except CheckError as error:
            print(f"  {name:<40} FAILED: {error}", flush=True)
            raise
        print(f"  {name:<40} {took:5.1f} s  {found}  {self.remark}".rstrip(), flush=True)


def passes(longshore: str, compose: str, name: str) -> bool:
    print(name, flush=True)
    try:
        with running_hosts(longshore) as hosts:
            hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *APPLICATIONS[name].images)
            cycle = LifeCycle(hosts, compose, APPLICATIONS[name])
            for step, action in cycle.steps():
                cycle.step(step, action)
    except CheckError as error:
        print(f"{name} has failed: {str(error).splitlines()[0]}", flush=True)
        return False
    return True


if __name__ == "__main__":
    chosen = sys.argv[3:] or list(APPLICATIONS)
    if not set(chosen) <= APPLICATIONS.keys():
        sys.exit(f"unknown application in {chosen}; choose from {', '.join(APPLICATIONS)}")
    results = [passes(sys.argv[1], sys.argv[2], name) for name in chosen]
    sys.exit(0 if all(results) else 1)
