"""Any host loses power at any moment, while clients write to the applications of docs/examples over HTTPS.

Each application has a domain and `mirror: true`, and the fleet has its defaults. After the deploys, the test only reads.

- No row is lost whose request has succeeded, and no write is set aside.
- No service with data runs twice. The engines report each start, and the kernel each end.
- An application that the fleet calls guarded returns while its host is off. Any other may wait until the host is back.
"""

import contextlib
import math
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar

from applications import RETURN_LIMIT_S
from checks import eventually
from mirror_hosts import MirrorHosts
from promises import Kind, Violation
from workload import Workload

HOSTS = 3
# The service of each application that gets the requests, and its port.
FRONTS = {"notes": ("notes/web", 8000), "php": ("edge/proxy", 80), "wordpress": ("wordpress/wordpress", 80)}
# The shares of the cuts that aim at a home, that wait for all mirrors first, and whose host boots again at once.
AT_A_HOME, AFTER_CATCH_UP, BRIEF = 0.7, 0.6, 0.2
# A brief cut ends before, during or soon after the failover.
BRIEF_S = 12
# WordPress needs seconds to list its posts, and a lost row stays lost.
CUTS_BETWEEN_READS = 5
CATCH_UP_LIMIT_S = 300


class DefaultHosts(MirrorHosts):
    founding: ClassVar[dict[str, str]] = {}


KIND = DefaultHosts


class Examples(Workload):
    def __init__(self, hosts):
        super().__init__(hosts, hosts.applications, mirrored=hosts.applications)
        self.counts = Counter()
        self.failover_s = []

    def deploy(self, project, through, *options):
        """The fleet makes its authority for the first domain."""
        ended = super().deploy(project, through, *options)
        for name, site in self.sites.items():
            if ended.returncode == 0 and FRONTS[name][0].startswith(f"{project}/"):
                site.use_https(f"{name}.test", eventually(lambda: self.hosts.ask("ingress", "cert", "root")))
        return ended

    @contextlib.contextmanager
    def running(self):
        hosts = self.hosts
        for number in hosts.numbers:
            threading.Thread(target=self.watch_engine, args=[number], daemon=True).start()
        with ThreadPoolExecutor(len(self.applications) * len(hosts.numbers)) as pool:
            try:
                for home, name in enumerate(self.applications, 1):
                    front, port = FRONTS[name]
                    self.extensions[front] = {"domain": f"{name}.test", "port": port}
                    self.install(name, home)
                for name in self.applications:
                    self.clients += [pool.submit(self.write, name, number) for number in hosts.numbers]
                for name in self.applications:
                    assert self.returns(name, RETURN_LIMIT_S), f"{name} does not serve through all hosts"
                self.until_guarded()
                yield
            finally:
                self.stopping.set()

    def state(self, name):
        """`guarded`, or the reason why the application may have to wait for its host."""
        session = self.hosts.ask_node(f"/v1/sessions/{name}")
        if (session.get("failover") or {}).get("guarded"):
            return "guarded"
        mirror = self.hosts.ask_node(f"/v1/sessions/{name}/mirror").get("state", "unknown")
        return mirror + (", in a job" if any(job["running"] for job in session.get("jobs", [])) else "")

    def until_guarded(self):
        try:
            eventually(lambda: all(self.state(name) == "guarded" for name in self.applications), CATCH_UP_LIMIT_S)
        except AssertionError:
            raise AssertionError(f"the fleet has not made new mirrors:\n{self.hosts.attempt_on(1, 'status').stdout}") from None

    def serves_again(self, name, since):
        """Through any host: a client that was talking to the victim waits for its time limit."""
        with contextlib.suppress(AssertionError):
            return eventually(lambda: any(self.serves(name, since, [it]) for it in self.hosts.numbers), RETURN_LIMIT_S)
        return False

    def violate(self, promise, name, what):
        self.report([Violation(promise, name, time.time(), what)])
        print(self.hosts.attempt_on(self.hosts.alive()[0], "status").stdout, flush=True)

    def cut(self, number, dice):
        hosts = self.hosts
        if dice.random() < AFTER_CATCH_UP:
            self.until_guarded()
        hosts.sync_disks()
        time.sleep(dice.uniform(0, 3))
        homes = {name: self.home(name) for name in self.applications}
        victim = dice.choice(list(homes.values()) if dice.random() < AT_A_HOME else hosts.numbers)
        brief_s = dice.uniform(0, BRIEF_S) if dice.random() < BRIEF else None
        states = {name: self.state(name) for name, home in homes.items() if home == victim}

        told = ", ".join(f"{name} ({state})" for name, state in states.items()) or "no application"
        with self.episode(Kind.POWER, f"cut {number}: p{victim} with {told}{', brief' if brief_s else ''}", (victim,)) as cut:
            hosts.note(cut.text)
            hosts.lose(victim)
            off = time.time()
            time.sleep(brief_s or 0)
            for name in () if brief_s else (it for it in homes if states.get(it, "guarded") == "guarded"):
                if not self.serves_again(name, off):
                    self.violate("Uptime", name, f"it does not serve while p{victim} is off")
            hosts.bring_back(victim)

        back = time.time()
        for name in self.applications:
            assert self.serves_again(name, back), f"{name} does not return:\n{hosts.attempt_on(1, 'status').stdout}"
        hosts.until_all_are_alive()
        self.counts["cuts of a host without an application"] += not states
        for name, state in states.items():
            has_moved = self.home(name) != victim
            self.counts[f"{'failovers' if has_moved else 'returns with the host'} ({state})"] += 1
            if has_moved:
                starts = [it.began for it in self.history.runs if it.application == name and it.began > cut.began]
                self.failover_s.append(min(starts) - cut.began)

    def judge_writers(self):
        now = time.time()
        self.report(list(self.history.one_writer(self.judged, now)))
        self.judged = now
        # An observer that has missed a start would prove nothing.
        with_data = {key for key, (_, service) in self.services.items() if service.has_data}
        eventually(lambda: with_data <= {run.service for run in self.history.runs if run.ended == math.inf})

    def judge_rows(self):
        for client in (it for it in self.clients if it.done()):
            client.result()
        for name in self.applications:
            self.report(self.check_rows(name))
            if set_aside := eventually(lambda name=name: self.hosts.ask_node(f"/v1/sessions/{name}/failover")).get("set_aside"):
                self.violate("Data", name, f"writes were set aside: {set_aside}")


def check_no_row_is_lost_and_nothing_runs_twice(hosts):
    examples = Examples(hosts)
    # The clients draw from the shared generator, in an order that no seed repeats.
    dice = random.Random(random.random())
    with examples.running():
        for number in range(1, hosts.cuts + 1):
            examples.cut(number, dice)
            examples.judge_writers()
            if number % CUTS_BETWEEN_READS == 0:
                examples.judge_rows()
                rows = sum(it.ended < math.inf and not it.error for it in examples.history.requests)
                examples.say(f"  {rows} rows and {len(examples.violations)} violations so far; {dict(examples.counts)}")
        examples.until_guarded()
        examples.judge_writers()
        examples.judge_rows()
    examples.conclude(f"{hosts.cuts} cuts on {len(hosts.numbers)} hosts")
    times = sorted(examples.failover_s)
    return f"{dict(examples.counts)}; seconds until a failover's first container ran: {[round(it) for it in times]}"
