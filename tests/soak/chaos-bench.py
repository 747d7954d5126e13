"""Random faults, deploys and restores on five hosts, while the applications in docs/examples take writes through all of them.

Each round has one or two faults on different hosts, and often a command meanwhile. Then the faults end, and promises.py judges
what clients and engines have seen. The seed decides the rounds; a fault that aims at an application follows it to its host.

`php` fails over after the shortest wait. `notes` has the default wait, and is compared with a plain container on its host.
Those in --mirrored have only the line `mirror: true` instead. `what-if` is asked before each loss of a host.
"""

import argparse
import contextlib
import math
import random
import re
import shlex
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import faults
from applications import APPLICATIONS, RETURN_LIMIT_S
from hosts import CheckError, Finished, Hosts, require, running_hosts
from promises import HEALTHY_AFTER_S, RESTART_S, Episode, Forecast, Kind, Violation
from workload import DEPLOY_LIMIT_S, Workload, running_workload

HOSTS = 5
# The disks are sparse. Each restore of a mirrored project leaves an image of 2.3 GiB.
DISK_GIB = 64
HINTS_MAX = 6
OF_A_HOST: dict[Kind, Callable[[Hosts, int], contextlib.AbstractContextManager[None]]] = {
    Kind.POWER: faults.power_cut,
    Kind.KILL_NODE: faults.killed_node,
    Kind.STALL_NODE: faults.stalled_node,
    Kind.STALL_ENGINE: faults.stalled_engine,
    Kind.CUT: faults.cut_off,
    Kind.DELAY: faults.delayed,
    Kind.SLOW_DISK: faults.slow_disk,
    Kind.FULL_DISK: faults.full_disk,
}
# The questions to `what-if`, in the order in which a round injects these faults.
LOSSES = {Kind.POWER: "dies", Kind.CUT: "cut"}
FAULTS = [*OF_A_HOST, Kind.LINK, Kind.KILL_CONTAINER]
COMMANDS = [Kind.DEPLOY, Kind.DEPLOY_DATA, Kind.RESTORE]
NAMES = {kind.name.lower(): kind for kind in FAULTS + COMMANDS}


@dataclass(frozen=True)
class Step:
    kind: Kind
    application: str
    # The hosts, in the order in which it takes them. 0 is that of the application.
    hosts: list[int]
    # Chooses the service, or the ways of a link.
    choice: int


@dataclass(frozen=True)
class Round:
    faults: list[Step]
    command: Step | None
    seconds: int


def rounds(seed: int, kinds: list[Kind], names: list[str]) -> Iterator[Round]:
    chance = random.Random(seed)

    def deck(among: list[Kind]) -> Iterator[Step]:
        """Each kind comes once before any comes again."""
        while chosen := [kind for kind in among if kind in kinds]:
            for kind in chance.sample(chosen, len(chosen)):
                hosts = [0] * (chance.random() < 0.7) + chance.sample(range(1, HOSTS + 1), HOSTS)
                yield Step(kind, chance.choice(names), hosts, chance.randrange(60))

    all_faults, commands = deck(FAULTS), deck(COMMANDS)
    while True:
        drawn = [step for _ in range(chance.choice([1, 2])) if (step := next(all_faults, None))]
        yield Round(drawn, next(commands, None) if chance.random() < 0.5 or not drawn else None, chance.choice([3, 8, 20, 45]))


def hinted(text: str) -> list[list[str]]:
    """The commands in a message that can be typed as they are, and that keep the data. A copy brings nothing back."""
    found = [quoted or plain for quoted, plain in re.findall(r"`longshore ([^`]+)`|(?:^|: )\s*longshore ([^`;\n]+)$", text, re.M)]
    return [shlex.split(it) for it in found if not re.search(r"\b[A-Z]{3,}\b|without-data|forget-data|--as |^project accept", it)]


class Chaos:
    def __init__(self, workload: Workload) -> None:
        self.workload, self.hosts = workload, workload.hosts
        # The services whose last deploy has succeeded, and what it has given them.
        self.deployed = dict(workload.revisions)

    def host_of(self, step: Step, taken: list[int]) -> int:
        return next(host for it in step.hosts if (host := it or self.workload.home(step.application)) not in taken)

    def inject(self, step: Step, stack: contextlib.ExitStack, taken: list[int]) -> None:
        """Adds the hosts of the fault to `taken`."""
        workload = self.workload
        if step.kind is Kind.KILL_CONTAINER:
            runs = [it for it in workload.history.runs if it.application == step.application and it.ended == math.inf]
            runs = sorted((it for it in runs if it.host not in taken), key=lambda it: it.service)
            for run in runs[step.choice % max(len(runs), 1) :][:1]:
                project, service = run.service.split("/")
                labels = [f"--filter=label=com.docker.compose.{it}" for it in (f"project={project}", f"service={service}")]
                with workload.episode(step.kind, run.service, application=step.application):
                    found = self.hosts.docker(run.host, "ps", "--quiet", *labels).split()
                    self.hosts.attempt("docker", "--host", self.hosts.engines[run.host - 1], "kill", *found)
            return
        taken.append(a := self.host_of(step, taken))
        if step.kind is Kind.LINK:
            taken.append(b := self.host_of(step, taken))
            ways = [[(a, b)], [(b, a)], [(a, b), (b, a)]][step.choice % 3]
            stack.enter_context(workload.episode(step.kind, " and ".join(f"p{x} -> p{y}" for x, y in ways), (a, b)))
            stack.enter_context(faults.dropped(self.hosts, ways))
        else:
            answer = self.ask_what_if(step.kind, a, taken) if step.kind in LOSSES else None
            episode = stack.enter_context(workload.episode(step.kind, f"p{a}", (a,)))
            stack.enter_context(OF_A_HOST[step.kind](self.hosts, a))
            if answer:
                self.note_forecasts(episode, answer)

    def ask_what_if(self, kind: Kind, host: int, taken: list[int]) -> Any:
        asked = next(it for it in self.hosts.numbers if it not in taken)
        answer = self.workload.show(asked, "what-if", LOSSES[kind], f"p{host}")
        # Right after another loss, a group may have no leader.
        require(answer or len(taken) > 1, f"`what-if {LOSSES[kind]} p{host}` gives no answer")
        return answer

    def note_forecasts(self, loss: Episode, answer: Any) -> None:
        projects = {it["name"]: it for it in answer["forecasts"][0]["projects"]}
        for name in self.workload.applications:
            forecast = Forecast(loss, name)
            if told := projects.get(name):
                forecast.comeback = told["comeback"]
                forecast.hosts = tuple(int(it.removeprefix("p")) for it in told["hosts"] + told["other_hosts"])
                forecast.down_max_s = told["down_ms"][1] / 1000 if told["down_ms"] else math.inf
                forecast.loss_max_s = math.inf if told["loss_max_ms"] is None else told["loss_max_ms"] / 1000
                self.workload.say(f"  what-if: {name} {forecast.comeback} on {forecast.hosts} within {forecast.down_max_s} s")
            self.workload.history.forecasts.append(forecast)

    def outcome(self, ended: Finished) -> bool:
        said = next((line for line in ended.stderr.splitlines() if line.startswith("error")), "")
        self.workload.say(f"  exit code {ended.returncode} {said[:200]}".rstrip())
        return ended.returncode == 0

    def deploy(self, step: Step, through: int) -> None:
        workload = self.workload
        own = {key: it for key, (name, it) in workload.services.items() if name == step.application and not it.is_job}
        keys = [key for key, it in own.items() if it.has_data == (step.kind is Kind.DEPLOY_DATA)] or list(own)
        key = keys[step.choice % len(keys)]
        project = own[key].project
        # What an earlier deploy has failed to bring comes with this one. A job gets a new version each time.
        changed = [it for it, (_, service) in workload.services.items() if service.project == project]
        changed = [it for it in changed if it == key or it not in own or it not in self.deployed]
        has_data = any(workload.services[it][1].has_data for it in changed)
        for it in changed:
            workload.revisions[it] = str(time.time_ns())
            self.deployed.pop(it, None)
        with workload.episode(Kind.DEPLOY_DATA if has_data else Kind.DEPLOY, f"{key} through p{through}", (), step.application):
            if self.outcome(workload.deploy(project, through)):
                self.deployed |= {it: workload.revisions[it] for it in changed}
            self.until_idle(step.application, through)

    def until_idle(self, name: str, through: int) -> None:
        """The work of a command goes on when the command has given up."""
        deadline = time.time() + DEPLOY_LIMIT_S
        while time.time() < deadline:
            views = [self.workload.show(through, "deploy", "ls", it) for it in self.workload.applications[name].projects]
            session = self.workload.show(through, "session", "inspect", name)
            is_deploying = any(not view or view["state"] in ("deploying", "rolling_back") for view in views)
            if not is_deploying and session and not any(job["running"] for job in session["jobs"]):
                return
            time.sleep(1)

    def restore(self, step: Step, through: int) -> None:
        name = step.application
        points = [it for it in self.workload.show(through, "point", "ls", name) or [] if not it["damaged"]]
        if not points:
            return
        point = max(points, key=lambda it: it["taken_at_ms"])
        with self.workload.episode(Kind.RESTORE, f"{name} to {point['id']} through p{through}", (), name) as episode:
            episode.back_to = point["taken_at_ms"] / 1000 - point["paused_ms"] / 1000
            ended = self.hosts.attempt_on(through, "point", "restore", point["id"], limit_s=DEPLOY_LIMIT_S)
            episode.is_done = self.outcome(ended)
            if "nothing was changed" in ended.stderr:
                episode.back_to = math.inf
            self.until_idle(name, through)

    def follow_hints(self, name: str, off: list[int]) -> list[Violation]:
        """Types only what was printed, until the application serves. `off`: the hosts that the operator knows to be off."""
        workload, up = self.workload, [it for it in self.hosts.numbers if it not in off]
        typed: list[list[str]] = []
        follow_ups: list[list[str]] = []
        why = f"{HINTS_MAX} hints do not bring it back"
        while len(typed) < HINTS_MAX:
            views = [self.hosts.attempt_on(up[0], *words) for words in (["status"], ["health"], ["deploy", "ls", name])]
            about = [it for view in views for it in hinted(view.stdout + view.stderr) if name in it]
            words = next((it for it in follow_ups + about if it not in typed), None)
            if words is None:
                why = "no further hint is printed"
                break
            typed.append(words)
            with workload.episode(Kind.HINT, f"longshore {shlex.join(words)}", (), name) as episode:
                points = workload.show(up[0], "point", "ls", name) or []
                whole_until_ms = workload.mirror_view(up[0], name).get("whole_until_ms")
                ended = self.hosts.attempt_on(up[0], *words, cwd=workload.folders[name], limit_s=DEPLOY_LIMIT_S)
                if self.outcome(ended) and points and {"failover", "restore"} & set(words):
                    episode.back_to = max(it["taken_at_ms"] - it["paused_ms"] for it in points) / 1000
                    if whole_until_ms and "failover" in words and "--point" not in words:
                        episode.back_to = whole_until_ms / 1000
            if "Usage:" in ended.stderr:
                why = f"`longshore {shlex.join(words)}` is no command"
                break
            if ended.returncode == 0 and workload.returns(name, RESTART_S + HEALTHY_AFTER_S, up):
                return []
            confirmations = ["--yes", "--confirmed-off"] if off else ["--yes"]
            asked = [it for it in confirmations if it in ended.stderr and it not in words]
            follow_ups = [words + asked] * bool(asked) + hinted(ended.stdout + ended.stderr)
        return [] if workload.returns(name, RESTART_S, up) else [Violation("Hints", name, time.time(), why)]

    def stale_services(self) -> Iterator[Violation]:
        """`deploy ls` must not hide that an older deploy runs than the last one that has succeeded."""
        for run in [it for it in self.workload.history.runs if it.ended == math.inf and not it.is_job]:
            if self.deployed.get(run.service, run.revision) == run.revision:
                continue
            view = self.workload.show(run.host, "deploy", "ls", run.service.partition("/")[0])
            health = self.workload.show(run.host, "health")
            is_plain = view and health and view["state"] == "deployed" and not view["problems"] and not health["problems"]
            if is_plain and run.ended == math.inf:
                del self.deployed[run.service]
                yield Violation("Truth", run.application, time.time(), f"{run.service} runs an older deploy, unreported")

    def await_replaced_containers(self) -> None:
        """One on a former home can take 10 s to stop. Its end must be judged with the round that has caused it."""
        workload, deadline = self.workload, time.time() + RESTART_S
        while time.time() < deadline:
            running = [it for it in workload.history.runs if it.ended == math.inf]
            if all(it.host == workload.home(it.application) for it in running):
                return
            time.sleep(0.5)

    def play(self, round: Round) -> None:
        workload, taken = self.workload, list[int]()
        with ThreadPoolExecutor(1) as pool:
            with contextlib.ExitStack() as stack:
                # A power cut would take the rules of an earlier fault with it.
                for step in sorted(round.faults, key=lambda it: (it.kind is not Kind.POWER, it.kind is not Kind.CUT)):
                    self.inject(step, stack, taken)
                command = None
                if order := round.command:
                    act = self.restore if order.kind is Kind.RESTORE else self.deploy
                    command = pool.submit(act, order, self.host_of(order, taken))
                time.sleep(round.seconds)
                # After a long power cut alone, the operator does not wait for the host.
                if [it.kind for it in round.faults] == [Kind.POWER] and round.seconds >= RESTART_S and not command:
                    up = [it for it in self.hosts.numbers if it not in taken]
                    for name in (it for it in workload.applications if not workload.returns(it, RESTART_S * 2, up)):
                        workload.report(self.follow_hints(name, taken))
            workload.say("  the faults have ended")
            if command:
                command.result()
        time.sleep(HEALTHY_AFTER_S)
        for number in (it for it in self.hosts.numbers if self.hosts.nodes[it].poll() is not None):
            workload.say(f"  the node of p{number} has ended by itself, and is started again")
            self.hosts.start_node(number, "run")
        for name in (it for it in workload.applications if not workload.returns(it, RETURN_LIMIT_S)):
            if stuck := self.follow_hints(name, []):
                workload.report(stuck + workload.history.judge(workload.judged, time.time()))
                raise CheckError(f"{name} does not return")
        self.await_replaced_containers()
        workload.report(list(self.stale_services()))
        workload.judge()
        workload.accept_losses()


def main(options: argparse.Namespace) -> None:
    print(f"seed {options.seed}", flush=True)
    plan = rounds(options.seed, [NAMES[it] for it in options.only], options.applications)
    with (
        running_hosts(options.longshore, HOSTS, DISK_GIB) as hosts,
        running_workload(hosts, options.applications, options.mirrored) as workload,
    ):
        chaos, end, count = Chaos(workload), time.time() + options.minutes * 60, 0
        while time.time() < end:
            count, round, before = count + 1, next(plan), len(workload.violations)
            workload.say(f"round {count}: {round.seconds} s; {(end - time.time()) / 60:.0f} min left, {before} violations so far")
            chaos.play(round)
            if len(workload.violations) > before:
                workload.say(f"  that was round {count} of --seed {options.seed}")
        forecasts = dict(Counter(it.comeback for it in workload.history.forecasts))
        workload.conclude(f"seed {options.seed}, {count} rounds, forecasts {forecasts}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--only", nargs="+", choices=list(NAMES), default=list(NAMES), help="kinds of faults and commands")
    parser.add_argument("--applications", nargs="+", choices=list(APPLICATIONS), default=list(APPLICATIONS))
    parser.add_argument("--mirrored", nargs="+", choices=list(APPLICATIONS), default=[], help="some of the applications")
    arguments = parser.parse_args()
    try:
        main(arguments)
    except CheckError as error:
        sys.exit(f"seed {arguments.seed} has failed: {error}")
