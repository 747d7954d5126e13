"""What an observer outside a fleet has seen, and which promises of docs/guarantees.md that breaks. Times count from 1970."""

import itertools
import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum

# Requests that begin this soon after a link has broken may fail.
DETOUR_S = 2
# A host counts as healthy this long after its fault, and a claim may be this old.
HEALTHY_AFTER_S = CLAIM_AGE_S = 10
# Then its containers are back within this time, and their databases have recovered.
RESTART_S = 20
# The observer notices the end of a process this late.
OBSERVER_LAG_S = 0.5
MAX_LOSS_S = 60
# A trouble that ends within this time loses no write, and costs at most EXTRA_S more than it costs a plain container.
TROUBLE_S, EXTRA_S = 60, 5
# A longer time in which a client with several requests a second gets no answer is an outage.
GAP_S = 2
# `what-if` gives the times of an idle machine. tests/soak/what-if-bench.py allows the same factor.
FORECAST_SLACK = 2


class Kind(Enum):
    POWER = "power cut"
    KILL_NODE = "kill of the node"
    KILL_CONTAINER = "kill of a container"
    STALL_NODE = "stall of the node"
    STALL_ENGINE = "stall of dockerd"
    CUT = "cut from all hosts"
    LINK = "broken link"
    DELAY = "delay of 150 ms"
    SLOW_DISK = "slow disk"
    FULL_DISK = "full disk"
    # Of services without data, and of one with data.
    DEPLOY = "deploy"
    DEPLOY_DATA = "deploy of a database"
    RESTORE = "restore"
    HINT = "hint"


# Faults of a host that may stop any application there; and those that may stop one that has a lease.
STOP_ALL = {Kind.POWER, Kind.SLOW_DISK, Kind.FULL_DISK}
UNHEALTHY = STOP_ALL | {Kind.KILL_NODE, Kind.STALL_NODE, Kind.STALL_ENGINE, Kind.CUT}


@dataclass
class Episode:
    """A fault of `hosts`, or something that was done to `application`."""

    kind: Kind
    text: str
    began: float
    hosts: tuple[int, ...] = ()
    application: str = ""
    ended: float = math.inf
    # The command has said that it discards what was written after this time. Whether it has succeeded.
    back_to: float = math.inf
    is_done: bool = False

    def touches(self, began: float, ended: float, after_s: float = 0) -> bool:
        return self.began <= ended and began <= self.ended + after_s


@dataclass
class Request:
    """It writes the row `text` through a host."""

    application: str
    host: int
    text: str
    began: float
    ended: float = math.inf
    error: str = ""


@dataclass
class Run:
    """A container, from a start to the end of its first process."""

    application: str
    service: str
    host: int
    began: float
    ended: float = math.inf
    revision: str = ""
    has_data: bool = False
    is_job: bool = False
    # Since when it has been frozen without a break.
    frozen_since: float = math.inf

    def writes_until(self) -> float:
        return min(self.ended, self.frozen_since)


@dataclass
class Claim:
    """A node has said that `service` runs on `host`. Without a service: that the fleet has no problem."""

    asked: int
    began: float
    ended: float
    service: str = ""
    host: int = 0


@dataclass
class Forecast:
    """What `what-if` has said about an application just before `loss`, which takes one host away."""

    loss: Episode
    application: str
    comeback: str = "never_stops"
    hosts: tuple[int, ...] = ()
    down_max_s: float = math.inf
    loss_max_s: float = math.inf


@dataclass(frozen=True)
class Violation:
    promise: str
    application: str
    at: float
    what: str


def down_s(requests: list[Request], began: float, ended: float) -> float:
    """The sum of the outages, in which none of these requests has succeeded."""
    times = [began, *sorted(it.ended for it in requests if not it.error and began < it.ended < ended), ended]
    return sum(end - begin for begin, end in itertools.pairwise(times) if end - begin > GAP_S)


@dataclass
class History:
    """Other threads append to its lists."""

    # The applications with automatic failover.
    leased: set[str]
    episodes: list[Episode] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    runs: list[Run] = field(default_factory=list)
    claims: list[Claim] = field(default_factory=list)
    # Those of `leased` that have the default wait. The others have chosen the shortest one.
    patient: set[str] = field(default_factory=set)
    # Those of `leased` that have a mirror. No failover may cost them a row.
    mirrored: set[str] = field(default_factory=set)
    # Requests to the plain container that each host has.
    plain: list[Request] = field(default_factory=list)
    # Rows that were found lost before.
    written_off: set[str] = field(default_factory=set)
    forecasts: list[Forecast] = field(default_factory=list)

    def current(self, since: float) -> list[Episode]:
        """All applications served at `since`, so what had ended by then excuses nothing later."""
        return [it for it in self.episodes if it.ended >= since]

    def is_healthy(self, host: int, began: float, ended: float) -> bool:
        faults = (it for it in self.episodes if it.kind in UNHEALTHY and host in it.hosts)
        return not any(it.touches(began, ended, HEALTHY_AFTER_S) for it in faults)

    def hits(self, episode: Episode, application: str, kinds: set[Kind]) -> bool:
        """Whether it is one of these faults, on a host that the application had."""
        runs = (it for it in self.runs if it.application == application and it.host in episode.hosts)
        return episode.kind in kinds and any(episode.touches(it.began, it.ended + RESTART_S) for it in runs)

    def may_fail_over(self, episode: Episode, application: str) -> bool:
        is_waited_out = application in self.patient and episode.ended - episode.began <= TROUBLE_S
        return application in self.leased and not is_waited_out and self.hits(episode, application, UNHEALTHY)

    def may_stop(self, episode: Episode, application: str) -> bool:
        is_ordered = episode.application == application
        return is_ordered or self.hits(episode, application, STOP_ALL) or self.may_fail_over(episode, application)

    def may_fail(self, episode: Episode, request: Request) -> bool:
        if episode.kind is Kind.LINK:
            return episode.began <= request.ended and request.began <= episode.began + DETOUR_S
        if episode.kind is Kind.DEPLOY or not episode.touches(request.began, request.ended, HEALTHY_AFTER_S + RESTART_S):
            return False
        return self.may_stop(episode, request.application) or self.hits(episode, request.application, {Kind.CUT})

    def uptime(self, since: float, until: float) -> Iterator[Violation]:
        for run in (it for it in self.runs if since <= it.ended < until and not it.is_job):
            near = (it for it in self.current(since) if it.touches(run.ended, run.ended, HEALTHY_AFTER_S + RESTART_S))
            if not any(self.may_stop(it, run.application) for it in near):
                yield Violation("Uptime", run.application, run.ended, f"{run.service} has ended on p{run.host} without a reason")
        failed = [it for it in self.requests if it.error and since <= it.ended < until]
        failed = [it for it in failed if self.is_healthy(it.host, it.began, it.ended)]
        failed = [it for it in failed if not any(self.may_fail(episode, it) for episode in self.current(since))]
        for application in sorted({it.application for it in failed}):
            own = [it for it in failed if it.application == application]
            hosts = ", ".join(sorted({f"p{it.host}" for it in own}))
            yield Violation("Uptime", application, own[0].began, f"{len(own)} requests through {hosts} failed: {own[0].error}")

    def cost(self, since: float, until: float) -> Iterator[Violation]:
        """Compares each patient application with the plain container on its host."""
        recent = self.current(since)
        for application in sorted(self.patient):
            if any(it.application == application or self.may_fail_over(it, application) for it in recent):
                continue
            homes = {it.host for it in self.runs if it.application == application and it.has_data and it.ended >= since}
            plain_s = max((down_s([it for it in self.plain if it.host == home], since, until) for home in homes), default=0)
            # The plain container has no database that must recover from a crash.
            start_s = RESTART_S if any(self.hits(it, application, STOP_ALL) for it in recent) else 0
            own_s = down_s([it for it in self.requests if it.application == application], since, until)
            if own_s > plain_s + start_s + EXTRA_S:
                yield Violation("Cost", application, since, f"it was down for {own_s:.0f} s, a plain container {plain_s:.0f} s")

    def data(self, application: str, rows: list[str], since: float, read_at: float) -> Iterator[Violation]:
        """`rows`: what the application has answered to a request at `read_at`. The last such request was at `since`."""
        own, found = [it for it in self.requests if it.application == application], set(rows)
        acknowledged = [it for it in own if it.ended < read_at and not it.error and it.text not in self.written_off]
        recent = self.current(since)
        restores = [it for it in recent if it.application == application and it.back_to < math.inf]
        if len(found) < len(rows) or found - {it.text for it in own}:
            yield Violation("Data", application, read_at, "it has rows twice, or rows that nobody has written")
        if back := found & self.written_off:
            self.written_off -= back
            if not restores:
                yield Violation("Data", application, read_at, f"{len(back)} rows are back that were lost: another copy serves")
        for restore in (it for it in restores if it.kind is Kind.RESTORE and it.is_done):
            undone = (it for it in acknowledged if restore.back_to + 1 < it.began and it.ended < restore.began)
            if kept := [it for it in undone if it.text in found]:
                yield Violation("Data", application, restore.ended, f"{len(kept)} rows have outlived a restore")
        lost = [it for it in acknowledged if it.text not in found]
        self.written_off.update(it.text for it in lost)
        lost = [it for it in lost if not any(by.back_to - 1 <= it.ended and it.began <= by.ended for by in restores)]
        if not lost:
            return
        written = [self.written_by(it, since, read_at) for it in lost]
        first, last = min(written), max(written)
        what = f"{len(lost)} acknowledged rows of {last - first:.0f} s are lost"
        homes = {it.host for it in self.runs if it.application == application and it.has_data and it.ended >= since}
        if application in self.mirrored:
            yield Violation("Data", application, first, f"{what}, although it has a mirror")
        elif not (len(homes) > 1 and any(self.may_fail_over(it, application) for it in recent)):
            yield Violation("Data", application, first, f"{what}, and no command or failed host explains that")
        elif last - first > MAX_LOSS_S:
            yield Violation("Data", application, first, f"{what}, with --max-loss {MAX_LOSS_S}s")
        for told in (it for it in self.forecasts if it.application == application and it.loss in recent):
            if told.comeback == "by_itself" and last - first > told.loss_max_s:
                yield Violation("What-if", application, first, f"{what}, and not at most {told.loss_max_s:.0f} s")

    def written_by(self, lost: Request, since: float, until: float) -> float:
        """When a lost row was written at the latest. Its reply can arrive long after its database was frozen."""
        writers = (it for it in self.runs if it.application == lost.application and it.has_data)
        stopped = max((it.writes_until() for it in writers if since <= it.ended < until), default=math.inf)
        return min(lost.ended, stopped) if lost.began <= stopped else lost.ended

    def one_writer(self, since: float, until: float) -> Iterator[Violation]:
        writers = sorted((it for it in self.runs if it.has_data and it.ended >= since), key=lambda it: it.began)
        for a, b in itertools.combinations(writers, 2):
            is_overlap = b.began + OBSERVER_LAG_S < min(a.writes_until(), b.writes_until())
            if a.service == b.service and since <= b.began < until and is_overlap:
                yield Violation("One writer", a.application, b.began, f"{a.service} runs on p{a.host} and on p{b.host}")

    def once(self, since: float, until: float) -> Iterator[Violation]:
        jobs = sorted((it for it in self.runs if it.is_job), key=lambda it: (it.service, it.revision, it.began))
        for a, b in itertools.pairwise(jobs):
            is_again = (a.service, a.revision) == (b.service, b.revision) and since <= b.began < until
            # Its host may be lost before it has reported the end.
            if is_again and self.is_healthy(a.host, a.began, a.ended + DETOUR_S):
                yield Violation("Once", a.application, b.began, f"{a.service} has run again, on p{b.host}")

    def hidden_outage(self, at: float) -> tuple[str, str] | None:
        """An application and a way to it that has not worked for some time, for a reason that the fleet can know."""
        window = [it for it in self.requests if it.began <= at and at - CLAIM_AGE_S <= it.ended < math.inf]
        for application, host in sorted({(it.application, it.host) for it in window}):
            all_ways = [it for it in window if it.application == application]
            way = [it for it in all_ways if it.host == host]
            has_failed = len(way) > 1 and all(it.error for it in way) and self.is_healthy(host, at - CLAIM_AGE_S, at)
            is_ordered = any(it.application == application and it.touches(at, at, RESTART_S) for it in self.episodes)
            if not has_failed or is_ordered:
                continue
            # Without a health check, the fleet cannot tell that a container which runs does not answer.
            runs = [it for it in self.runs if it.application == application and not it.is_job and it.began <= at]
            missing = {it.service for it in runs} - {it.service for it in runs if it.ended >= at - CLAIM_AGE_S}
            if missing or any(not it.error and it.ended < at - CLAIM_AGE_S / 2 for it in all_ways):
                return application, f"requests through p{host} fail"
        return None

    def truth(self, since: float, until: float) -> Iterator[Violation]:
        told: dict[object, Violation] = {}
        for claim in (it for it in self.claims if since <= it.ended < until):
            runs = [it for it in self.runs if it.service == claim.service]
            if not claim.service:
                if outage := self.hidden_outage(claim.began):
                    what = f"`health` on p{claim.asked} names no problem, but {outage[1]}"
                    told.setdefault(outage, Violation("Truth", outage[0], claim.began, what))
            elif not any(
                it.host == claim.host and it.began <= claim.ended and claim.began - CLAIM_AGE_S <= it.ended for it in runs
            ):
                what = f"`deploy ls` on p{claim.asked} says that {claim.service} runs on p{claim.host}"
                told.setdefault((claim.service, claim.host), Violation("Truth", runs[0].application, claim.began, what))
        yield from told.values()

    def error_of(self, told: Forecast) -> str | None:
        """The forecast is about one loss, so a second fault on one of its hosts, or a command, can excuse an error."""
        loss, application = told.loss, told.application
        others = [it for it in self.episodes if it is not loss and it.touches(loss.began, loss.ended)]
        is_disturbed = any(self.may_stop(it, application) or set(it.hosts) & set(told.hosts) for it in others)
        runs = [it for it in self.runs if it.application == application and it.has_data]
        if told.comeback == "never_stops":
            has_stopped = any(loss.began <= it.ended <= loss.ended for it in runs)
            return "it has stopped" if has_stopped and not is_disturbed else None

        ordered = min((it.began for it in others if it.kind in (Kind.HINT, Kind.RESTORE)), default=math.inf)
        starts = [it for it in runs if it.host not in loss.hosts and loss.began < it.began < min(loss.ended, ordered)]
        if starts and told.comeback == "when_you_act":
            return f"it has started on p{starts[0].host} without a command"
        if is_disturbed:
            return None
        if starts and starts[0].host not in told.hosts:
            return f"it has started on p{starts[0].host}"
        down_s = (starts[0].began if starts else min(loss.ended, ordered)) - loss.began
        if told.comeback == "by_itself" and down_s > FORECAST_SLACK * told.down_max_s:
            return f"it was down for {down_s:.0f} s"
        return None

    def foresight(self, since: float, until: float) -> Iterator[Violation]:
        for told in (it for it in self.forecasts if since <= it.loss.ended < until):
            if error := self.error_of(told):
                said = f"{told.comeback} on {told.hosts} within {told.down_max_s:.0f} s"
                yield Violation("What-if", told.application, told.loss.began, f"{error}, but the forecast was {said}")

    def judge(self, since: float, until: float) -> list[Violation]:
        """All promises but Data and Hints, which need the applications."""
        checks = (self.uptime, self.cost, self.one_writer, self.once, self.truth, self.foresight)
        return [it for check in checks for it in check(since, until)]

    def timeline(self, violations: list[Violation], since: float, until: float) -> list[tuple[float, str]]:
        """What has happened around the violations of one application."""
        lines, application = [(it.at, f">>> {it.promise}: {it.what}") for it in violations], violations[0].application
        first = min(since, *(it.at for it in violations))
        for episode in self.episodes:
            lines += [(episode.began, f"begin: {episode.text}"), (episode.ended, f"end:   {episode.text}")]
        for run in (it for it in self.runs if it.application == application):
            lines += [(run.began, f"{run.service} starts on p{run.host}"), (run.ended, f"{run.service} ends on p{run.host}")]
        failing: set[int] = set()
        for request in (it for it in self.requests if it.application == application and since <= it.ended <= until):
            if bool(request.error) != (request.host in failing):
                failing ^= {request.host}
                outcome = f"fail: {request.error}" if request.error else "work again"
                lines.append((request.began if request.error else request.ended, f"requests through p{request.host} {outcome}"))
        return sorted(line for line in lines if first <= line[0] <= until)
