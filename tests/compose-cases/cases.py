"""Reads a case, and runs it under one tool. README.md describes the format."""

import shlex
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from engine import ON_REQUEST, Facts, Json, observe
from tools import Tool, Up

# Every YAML file of a case begins with these anchors. A network costs more processor time than a
# container, so `*offline` is for services that need none.
ANCHORS = """\
x-service: &service
  image: judged
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1s}}
x-offline: &offline
  <<: *service
  network_mode: none
"""


@dataclass
class Step:
    files: dict[str, str] = field(default_factory=dict)
    variables: dict[str, str] = field(default_factory=dict)
    before: str = ""
    options: str = ""
    arguments: str = ""
    stdin: str = ""
    inside: dict[str, str] = field(default_factory=dict)
    host: str = ""


@dataclass
class Difference:
    row: str
    longshore: Facts


@dataclass
class Case:
    name: str
    steps: list[Step]
    differences: list[Difference]
    inspect: list[str] = field(default_factory=list)

    @classmethod
    def read(cls, path: Path) -> "Case":
        fields = tomllib.loads(path.read_text())
        steps = [Step(**step) for step in fields.pop("step")]
        differences = [Difference(**named) for named in fields.pop("difference", ())]
        return cls(path.stem, steps, differences, **fields)


class Run:
    """One case under one tool."""

    def __init__(self, case: Case, tool: Tool, defaults: Json) -> None:
        self.case, self.tool, self.defaults = case, tool, defaults
        self.host, self.project = tool.host, case.name
        self.folder = tool.host.folder / "projects" / case.name
        self.facts: Facts = {}
        self.transcript = ""
        # What the step before has left: a later step reports only what it changes.
        self.seen: Facts = {}
        self.ids: set[str] = set()

    def complete(self) -> None:
        self.folder.mkdir(parents=True)
        for number, step in enumerate(self.case.steps, 1):
            facts = {"exit": self.up(step)} | self.look(step)
            home = str(self.host.folder)
            for name, value in facts.items():
                value = value.replace(home, "~").replace(self.host.registry, "REGISTRY")
                self.facts[f"{number} {name}"] = value
        self.tool.remove(self.project)

    def up(self, step: Step) -> str:
        for name, content in step.files.items():
            path = self.folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(ANCHORS + content if path.suffix == ".yaml" else content)
        if step.before:
            self.host.shell(step.before, self.folder, step.variables)
        words = Up(shlex.split(step.options), shlex.split(step.arguments))
        command = self.tool.up(self.project, words)
        stdin = step.stdin and ANCHORS + step.stdin
        result = self.host.run(command, self.folder, step.variables, stdin)
        self.transcript += f"$ {shlex.join(command)}\n{result.stdout}"
        # Compose ends with 1 for every failure. Longshore's codes tell the kinds apart.
        return "failure" if result.returncode else "success"

    def look(self, step: Step) -> Facts:
        engine = self.host.engine
        containers = engine.containers(self.project)
        seen = {
            name: value
            for name, value in observe(engine, self.project, containers, self.defaults).items()
            if (key := name.partition(" ")[2]) not in ON_REQUEST or key in self.case.inspect
        }
        facts = {name: value for name, value in seen.items() if self.seen.get(name) != value}
        for name in self.seen.keys() - seen.keys():
            subject = name.partition(" ")[0]
            is_removed = f"{subject} state" in self.seen and subject not in containers
            facts[f"{subject} state" if is_removed else name] = "(gone)"
        for name, container in containers.items():
            if self.seen:
                facts[f"{name} container"] = "kept" if container["Id"] in self.ids else "new"
            if name in step.inside and container["State"]["Running"]:
                facts[f"{name} inside"] = engine.execute(container["Id"], step.inside[name])
        if step.host:
            probe = self.host.run(["sh", "-c", step.host], self.folder, step.variables)
            facts["host"] = probe.stdout.strip()
        self.seen, self.ids = seen, {container["Id"] for container in containers.values()}
        return facts
