"""Runs the applications of docs/examples under load, and notes from outside what happens to their requests and containers."""

import contextlib
import http.client
import json
import math
import os
import random
import select
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from applications import APPLICATIONS, copy_example, wait_for, when_it_answers
from faults import is_frozen
from hosts import SCRIPTS, CheckError, Finished, Hosts, arguments_of, require
from promises import GAP_S, MAX_LOSS_S, Claim, Episode, History, Kind, Request, Run, Violation
from sites import Guestbook, RequestError

# WordPress has points too, but waits for its operator.
FAILOVER = {"notes": "--max-loss 10m", "php": f"--max-loss {MAX_LOSS_S}s --wait 10s"}
PATIENT = {"notes"}
POINTS = "every=15s,keep=5m"
# Each application has a client for each host, which pauses this long. A request costs WordPress ten times as much.
PAUSE_S = {"notes": 0.5, "php": 0.5, "wordpress": 3.0}
QUESTION_PAUSE_S, QUESTION_LIMIT_S = 2, 15
DEPLOY_LIMIT_S = 300
FREEZER_POLL_S = 0.25
# Each host has a plain container, which answers after it has written to its volume.
PLAIN_PORT, PLAIN_PAUSE_S = 8090, 0.5
PLAIN = r"""cd /data; busybox mkdir -p cgi-bin
echo '#!/bin/sh
echo row >>../rows && busybox sync ../rows && echo && echo written' >cgi-bin/write
busybox chmod +x cgi-bin/write; exec busybox httpd -f"""


def ask_engine(address: str, path: str) -> http.client.HTTPResponse:
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect(address.removeprefix("unix://"))
        stream.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        response = http.client.HTTPResponse(stream)
    response.begin()
    return response


def follow(run: Run, pid: int) -> None:
    """Asks the kernel: an engine that stalls or loses its power reports no end, and no engine knows what the guard freezes."""
    was_running = True
    with contextlib.suppress(OSError), open(os.pidfd_open(pid)) as process:
        while not select.select([process], [], [], FREEZER_POLL_S if run.has_data else None)[0]:
            is_running = bool(arguments_of(pid)) and not is_frozen(pid)
            if not is_running:
                run.frozen_since = min(run.frozen_since, time.time())
            # Twice, since a frozen process is thawed to die.
            elif was_running:
                run.frozen_since = math.inf
            was_running = is_running
    run.ended = time.time()


class Workload:
    """The Nth application begins on host N. Those in `mirrored` get the line `mirror: true`, and no other setting."""

    def __init__(self, hosts: Hosts, names: list[str], mirrored: Collection[str] = ()) -> None:
        self.hosts = hosts
        self.history = History({*FAILOVER, *mirrored}, patient=PATIENT & set(names) - set(mirrored), mirrored=set(mirrored))
        self.applications = {name: APPLICATIONS[name] for name in names}
        self.sites = {name: it.site(hosts.addresses[0], it.port) for name, it in self.applications.items()}
        self.services = {f"{it.project}/{it.name}": (name, it) for name in names for it in APPLICATIONS[name].services}
        self.folders: dict[str, Path] = {}
        # For each service, the variable REVISION that its file has.
        self.revisions = dict.fromkeys(self.services, "first")
        # For some services, their `x-longshore`.
        self.extensions: dict[str, dict[str, object]] = {}
        self.stopping = threading.Event()
        self.clients: list[Future[None]] = []
        self.violations: list[Violation] = []
        self.began = self.judged = time.time()
        self.read_at: dict[str, float] = {}

    def say(self, text: str, at: float = 0) -> None:
        minutes, seconds = divmod(max(0, (at or time.time()) - self.began), 60)
        print(f"{minutes:3.0f}:{seconds:04.1f}  {text}", flush=True)

    @contextlib.contextmanager
    def episode(self, kind: Kind, detail: str, hosts: tuple[int, ...] = (), application: str = "") -> Iterator[Episode]:
        episode = Episode(kind, f"{kind.value}, {detail}", time.time(), hosts, application)
        self.history.episodes.append(episode)
        self.say(episode.text)
        yield episode
        episode.ended = time.time()

    def home(self, application: str) -> int:
        """The host on which its data was last used."""
        return [it for it in self.history.runs if it.application == application and it.has_data][-1].host

    def deploy(self, project: str, through: int, *options: str) -> Finished:
        own = {it.name: key for key, (_, it) in self.services.items() if it.project == project}
        services = {
            name: {"environment": [f"REVISION={self.revisions[key]}"], "x-longshore": self.extensions.get(key, {})}
            for name, key in own.items()
        }
        settings = {"x-longshore": {"mirror": True}} if project in self.history.mirrored else {}
        override = Path(self.hosts.folder, f"{project}.yaml")
        override.write_text(json.dumps({"services": services} | settings))
        words = ["deploy", "-f", "compose.yaml", "-f", str(override), *options]
        return self.hosts.attempt_on(through, *words, cwd=self.folders[project], limit_s=DEPLOY_LIMIT_S)

    def install(self, name: str, home: int) -> None:
        hosts, application = self.hosts, self.applications[name]
        self.say(f"deploying {name} on p{home}")
        hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *application.images)
        for number in hosts.numbers if application.network else ():
            hosts.docker(number, "network", "create", str(application.network))
        for project in application.projects:
            self.folders[project] = hosts.host_folder(home) / "examples" / project
            copy_example(project, self.folders[project])
            ended = self.deploy(project, home, "--on", f"p{home}")
            require(ended.returncode == 0, f"the first deploy of {project} has failed:\n{ended.stderr}")
        when_it_answers(self.sites[name].set_up)

    def protect(self, name: str) -> None:
        is_mirrored = name in self.history.mirrored
        failover = ["--failover", "auto", *FAILOVER[name].split()] if name in FAILOVER and not is_mirrored else []
        if is_mirrored:
            wait_for(f"the mirror of {name}", lambda: self.mirror_view(1, name).get("state") == "mirrored")
        self.hosts.command("point", "create", name)
        self.hosts.command("session", "set", name, "--points", POINTS, *failover)

    def write(self, name: str, host: int) -> None:
        while not self.stopping.wait(PAUSE_S[name] * random.uniform(0.5, 1.5)):
            request = Request(name, host, f"row-{os.urandom(6).hex()}", time.time())
            self.history.requests.append(request)
            try:
                self.sites[name].post_row(request.text, self.hosts.addresses[host - 1])
            except RequestError as error:
                request.error = str(error)[:100]
            request.ended = time.time()

    def start_plain(self, host: int) -> None:
        options = f"--detach --restart always --stop-signal KILL --publish {PLAIN_PORT}:80 --volume plain:/data"
        self.hosts.docker(host, "run", *options.split(), f"{self.hosts.registry}/longshore/small:1", "sh", "-c", PLAIN)

    def write_plain(self, host: int) -> None:
        site = Guestbook(self.hosts.addresses[host - 1], PLAIN_PORT)
        while not self.stopping.wait(PLAIN_PAUSE_S):
            request = Request("", host, "", time.time())
            with contextlib.suppress(RequestError):
                if b"written" in site.request("/cgi-bin/write", limit_s=GAP_S):
                    request.ended = time.time()
                    self.history.plain.append(request)

    def watch_engine(self, host: int) -> None:
        since_ns, filters = time.time_ns(), json.dumps({"type": ["container"], "event": ["start"]})
        while not self.stopping.wait(0.1):
            query = urlencode({"since": f"{since_ns // 10**9}.{since_ns % 10**9:09}", "filters": filters})
            with contextlib.suppress(OSError, http.client.HTTPException):
                for line in ask_engine(self.hosts.engines[host - 1], f"/events?{query}"):
                    event = json.loads(line)
                    since_ns = event["timeNano"] + 1
                    self.note_start(host, event)

    def note_start(self, host: int, event: dict[str, Any]) -> None:
        labels = event["Actor"]["Attributes"]
        key = f"{labels.get('com.docker.compose.project')}/{labels.get('com.docker.compose.service')}"
        if key not in self.services:
            return
        found = json.load(ask_engine(self.hosts.engines[host - 1], f"/containers/{event['Actor']['ID']}/json"))
        variables = dict(it.partition("=")[::2] for it in found.get("Config", {}).get("Env", []))
        name, service = self.services[key]
        run = Run(
            name, key, host, event["timeNano"] / 1e9, math.inf, variables.get("REVISION", ""), service.has_data, service.is_job
        )
        self.history.runs.append(run)

        threading.Thread(target=follow, args=[run, found.get("State", {}).get("Pid", 0)], daemon=True).start()

    def show(self, host: int, *words: str) -> Any:
        """What a command prints as JSON, or None."""
        return json.loads(self.hosts.attempt_on(host, *words, "--format", "json", limit_s=QUESTION_LIMIT_S).stdout or "null")

    def mirror_view(self, host: int, name: str) -> dict[str, Any]:
        return self.show(host, "project", "mirror", name) or {}

    def question(self) -> None:
        while not self.stopping.wait(QUESTION_PAUSE_S):
            asked, began = random.choice(self.hosts.numbers), time.time()
            if (health := self.show(asked, "health")) and not health["problems"]:
                self.history.claims.append(Claim(asked, began, time.time()))
            project, began = random.choice(list(self.folders)), time.time()
            for service in (self.show(asked, "deploy", "ls", project) or {}).get("services", []):
                for container in (it for it in service["containers"] if it["state"] in ("running", "healthy")):
                    host = int(container["node"].removeprefix("p"))
                    self.history.claims.append(Claim(asked, began, time.time(), f"{project}/{service['name']}", host))

    def serves(self, name: str, since: float, through: list[int]) -> bool:
        done = {
            it.host
            for it in self.history.requests
            if it.application == name and since < it.began and it.ended < math.inf and not it.error
        }
        return done >= set(through)

    def returns(self, name: str, limit_s: float, through: list[int] | None = None) -> bool:
        """Whether it takes writes through these hosts, or through all, within the limit."""
        began = time.time()
        while not self.serves(name, began, through or list(self.hosts.numbers)):
            if time.time() > began + limit_s:
                return False
            time.sleep(0.5)
        return True

    def accept_losses(self) -> None:
        """While `health` names any problem, its answers show nothing about the others."""
        if any(it["code"] == "writes-set-aside" for it in (self.show(1, "health") or {}).get("problems", [])):
            for name in self.applications:
                self.hosts.attempt_on(1, "project", "accept", name)

    def check_rows(self, name: str) -> list[Violation]:
        found: list[Violation] = []

        def check() -> None:
            at = time.time()
            found.extend(self.history.data(name, self.sites[name].get_rows(), self.read_at.get(name, self.began), at))
            self.read_at[name] = at

        self.sites[name].address = self.hosts.addresses[self.home(name) - 1]
        when_it_answers(check)
        return found

    def report(self, found: list[Violation]) -> None:
        for application in sorted({it.application for it in found}):
            own = [it for it in found if it.application == application]
            self.say(f"VIOLATION for {application}: {', '.join(sorted({it.promise for it in own}))}")
            for at, line in self.history.timeline(own, self.judged, time.time()):
                self.say(f"    | {line}", at)
        self.violations += found

    def judge(self) -> None:
        """Prints the promises that were broken since the last call. All applications must serve."""
        for client in (it for it in self.clients if it.done()):
            client.result()
        now = time.time()
        found = self.history.judge(self.judged, now)
        self.report(found + [it for name in self.applications for it in self.check_rows(name)])
        requests = [it for it in self.history.requests if self.judged <= it.ended < now]
        failed, slowest = sum(bool(it.error) for it in requests), max(it.ended - it.began for it in requests)
        ended = sum(self.judged <= it.ended < now and not it.is_job for it in self.history.runs)
        homes = ", ".join(f"{name} on p{self.home(name)}" for name in self.applications)
        self.say(f"  {len(requests)} requests, {failed} failed, slowest {slowest:.1f} s; {ended} containers ended; {homes}")
        self.judged = now

    def conclude(self, remark: str) -> None:
        counts = ", ".join(f"{promise} {count}" for promise, count in Counter(it.promise for it in self.violations).items())
        requests, lost = self.history.requests, len(self.history.written_off)
        failed = sum(bool(it.error) for it in requests)
        print(
            f"{remark}: {len(requests)} requests, {failed} failed, {lost} rows lost; violations: {counts or 'none'}", flush=True
        )
        if self.violations:
            raise CheckError("promises were broken")


@contextlib.contextmanager
def running_workload(hosts: Hosts, names: list[str], mirrored: Collection[str] = ()) -> Iterator[Workload]:
    workload = Workload(hosts, names, mirrored)
    for number in hosts.numbers:
        threading.Thread(target=workload.watch_engine, args=[number], daemon=True).start()
    with ThreadPoolExecutor((len(names) + 1) * len(hosts.numbers) + 1) as pool:

        def start(client: Callable[..., None], *arguments: object) -> None:
            workload.clients.append(pool.submit(client, *arguments))

        try:
            for number in hosts.numbers:
                workload.start_plain(number)
                start(workload.write_plain, number)
            for home, name in enumerate(names, 1):
                workload.install(name, home)
            for name in names:
                for number in hosts.numbers:
                    start(workload.write, name, number)
                # A folder is data, and so in a point, once a container has written to it.
                require(workload.returns(name, DEPLOY_LIMIT_S), f"{name} does not serve through all hosts")
                workload.protect(name)
            start(workload.question)
            require(workload.history.plain, "no plain container takes writes")
            workload.judged = time.time()
            yield workload
        finally:
            workload.stopping.set()
