#!/usr/bin/env python3
"""Types the lines of lines.txt for Docker Compose and for Longshore, and compares what they do.

Longshore may refuse one line in twenty. The line of its hint must then do what it does in Compose.
"""

import argparse
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from engine import COMPOSE, TIMEOUT_S, Facts
from tools import Host, Longshore, import_busybox, running_hosts, until

HERE = Path(__file__).resolve().parent
SAME_SHARE_MIN = 0.95
# Compose returns before a container has done its work.
SETTLE_S = 30
PROBE = "cat /version /www/index.html /data/rows 2> /dev/null; echo $MODE"
# Runs a command while a server on loopback has the repositories of the working folder.
WITH_GIT = """#!/bin/sh
"$(git --exec-path)/git-daemon" --export-all --reuseaddr --listen=127.0.0.1 --base-path="$PWD" &
trap "kill $!" EXIT
timeout 30 sh -c 'until git ls-remote git://127.0.0.1/repo > /dev/null 2>&1; do sleep 0.1; done'
"$@"
"""


@dataclass
class Ended:
    code: int
    stdout: str
    stderr: str


@dataclass
class Side:
    """One section under one tool."""

    host: Host
    project: str
    # The words that `compose` stands for.
    tool: list[str]
    # The containers after the last line, each with the time of its start.
    starts: set[tuple[str, str]] = field(default_factory=set)

    @property
    def folder(self) -> Path:
        return self.host.folder / self.project

    def prepare(self, port: int) -> None:
        shutil.copytree(HERE / "shop", self.folder)
        (self.folder / ".env").write_text(f"PORT={port}\n")
        with (self.folder / "staging.env").open("a") as file:
            file.write(f"PORT={port}\n")
        write_program(self.folder / "bin/compose", self.tool)

    def type(self, line: str, interrupt_at: str = "") -> Ended:
        variables = self.host.variables() | {"PROJECT": self.project, "SHELL": "/bin/sh"}
        variables["PATH"] = f"{self.folder}/bin:{variables['PATH']}"
        stdout, stderr = self.folder / "stdout", self.folder / "stderr"
        with stdout.open("w") as output, stderr.open("w") as errors:
            process = subprocess.Popen(
                [*self.host.enter(), "bash", "-c", line],
                cwd=self.folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                start_new_session=True,
            )
        if interrupt_at:
            until(lambda: process.poll() is not None or interrupt_at in stdout.read_text())
            if interrupt_at in stdout.read_text():
                process.send_signal(signal.SIGINT)
        try:
            code = process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            code = process.wait()
        ended = Ended(code, stdout.read_text(errors="replace"), stderr.read_text(errors="replace"))
        with (self.host.folder / f"{self.project}.log").open("a") as log:
            log.write(f"$ {line}\n{ended.stdout}{ended.stderr}[exit code {code}]\n")
        return ended

    def observe(self, tells_age: bool) -> tuple[Facts, set[tuple[str, str]]]:
        """The volumes, and of each service: states, what has started anew, and what it has."""
        engine, starts = self.host.engine, set()
        found: dict[str, list[str]] = {}
        for project in (self.project, f"{self.project}-ci"):
            for container in engine.containers(project).values():
                labels, state = container["Config"]["Labels"], container["State"]
                if labels[f"{COMPOSE}oneoff"] == "True" and not state["Running"]:
                    continue
                start = (container["Id"], state["StartedAt"])
                starts.add(start)
                words = ["as before" if start in self.starts else "new"] if tells_age else []
                if state["Running"]:
                    words += engine.execute(container["Id"], PROBE).split()
                else:
                    words.append(f"exited {state['ExitCode']}")
                name = f"{project} {labels[f'{COMPOSE}service']}"
                found.setdefault(name, []).append(" ".join(words))
            for volume in engine.of_project("/volumes", project)["Volumes"] or ():
                found[volume["Name"]] = ["exists"]
        return {name: ", ".join(sorted(texts)) for name, texts in found.items()}, starts

    def remove(self) -> None:
        for project in (self.project, f"{self.project}-ci"):
            self.type(f"cd / && compose -p {project} down -t 0")


def write_program(path: Path, words: list[str]) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    path.chmod(0o755)


def differences_of_effects(ours: Side, theirs: Side, tells_age: bool) -> list[str]:
    differences = ["the containers keep changing"]
    starts = [ours.starts, theirs.starts]

    def are_equal() -> bool:
        try:
            (found, starts[0]), (expected, starts[1]) = (
                ours.observe(tells_age),
                theirs.observe(tells_age),
            )
        except LookupError:  # A container has ended during the look.
            return False
        differences[:] = [
            f"{name}: {found.get(name)!r} instead of {expected.get(name)!r}"
            for name in sorted(found.keys() | expected.keys())
            if found.get(name) != expected.get(name)
        ]
        return not differences

    until(are_equal, SETTLE_S)
    ours.starts, theirs.starts = starts
    return differences


def judge(kind: str, line: str, ours: Side, theirs: Side) -> tuple[str, list[str]]:
    """The verdict if nothing differs, and what does."""
    interrupt_at, _, line = line.partition(": ") if kind == "^" else ("", "", line)
    found = ours.type(line, interrupt_at)
    if kind == ">":
        return "passed", [f"exit code {found.code}"] if found.code else []

    verdict = {"+": "prepared", "~": "replaced"}.get(kind, "same")
    if hint := re.search(
        r"is not supported: .*\nhint: longshore --data-dir \S+ (compose .*)", found.stderr
    ):
        verdict, line = "refused", hint[1]
        found = ours.type(line)
    expected = theirs.type(line, interrupt_at)
    differences = differences_of_effects(ours, theirs, tells_age=kind != "~")
    if found.code != expected.code:
        differences.append(f"exit code {found.code} instead of {expected.code}")
    if kind == "=" and found.stdout != expected.stdout:
        differences.append(f"output {found.stdout!r:.200} instead of {expected.stdout!r:.200}")
    return verdict, differences


def read_sections() -> dict[str, list[str]]:
    sections: dict[str, list[str]] = {}
    for line in (HERE / "lines.txt").read_text().splitlines():
        if line.startswith("["):
            lines = sections[line.strip("[]")] = []
        elif line and not line.startswith("#"):
            lines.append(line)
    return sections


def run_section(lines: list[str], port: int, ours: Side, theirs: Side) -> Counter[str]:
    verdicts = Counter[str]()
    ours.prepare(port)
    theirs.prepare(port)
    for line in lines:
        verdict, differences = judge(line[0], line[2:], ours, theirs)
        verdict = "DIFFERENT" if differences else verdict
        verdicts[verdict] += 1
        if verdict in ("DIFFERENT", "refused"):
            print(f"{ours.project}: {verdict}: {line[2:]}", *differences, sep="\n    ", flush=True)
    ours.remove()
    theirs.remove()
    return verdicts


def prepare(host: Host) -> None:
    import_busybox(host, {"judged": ['CMD ["sleep", "1000"]']})
    # Image names without a registry mean Docker Hub, which no test may contact.
    host.shell("ip route del default", host.folder, {})


def main() -> int:
    sections = read_sections()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore", type=os.path.abspath)
    parser.add_argument("compose", type=os.path.abspath)
    parser.add_argument("sections", nargs="*", help=f"default: {', '.join(sections)}")
    parser.add_argument("--jobs", type=int, default=4, help="sections at a time (default: 4)")
    options = parser.parse_intermixed_args()
    chosen = options.sections or sorted(sections, key=lambda name: -len(sections[name]))

    folder = Path(tempfile.mkdtemp(prefix="lines-"))
    with running_hosts(2, folder) as (first, second):
        longshore = Longshore(options.longshore, first)
        prepare(first)
        prepare(second)
        write_program(first.folder / "bin/longshore", longshore.command())
        (first.folder / "bin/with_git").write_text(WITH_GIT)
        (first.folder / "bin/with_git").chmod(0o755)

        def run(name: str) -> Counter[str]:
            tool = longshore.command() if name.startswith("short") else longshore.command("compose")
            sides = Side(first, name, tool), Side(second, name, [options.compose])
            return run_section(sections[name], 8100 + chosen.index(name), *sides)

        with longshore.running_node(), ThreadPoolExecutor(options.jobs) as pool:
            results = dict(zip(chosen, pool.map(run, chosen), strict=True))

    of_compose, of_short_forms = Counter[str](), Counter[str]()
    for name, verdicts in results.items():
        del verdicts["prepared"]
        (of_short_forms if name.startswith("short") else of_compose).update(verdicts)
    print(f"longshore compose: {dict(of_compose)}\nshort forms: {dict(of_short_forms)}")
    same_share = of_compose["same"] / max(of_compose.total() - of_compose["passed"], 1)
    is_too_few = not options.sections and same_share < SAME_SHARE_MIN
    if is_too_few or (of_compose + of_short_forms)["DIFFERENT"]:
        print(f"the output of all lines is in {folder}/host-*/*.log")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
