"""What a project looks like on a Docker Engine, without the values that vary from run to run."""

import contextlib
import http.client
import json
import re
import socket
import urllib.parse
from collections.abc import Iterator
from typing import Any

Json = Any
# One line of text for each thing that was observed, by a name such as "web.1 Config.User".
Facts = dict[str, str]

COMPOSE = "com.docker.compose."
TIMEOUT_S = 120
# These differ on purpose for many services, so they count only in cases that ask for them.
ON_REQUEST = (
    "Name",
    "HostConfig.Dns",
    "HostConfig.ExtraHosts",
    "HostConfig.RestartPolicy",
    "HostConfig.PortBindings",
)
# There are several ways to ask for the same image, mount or address. The effect counts instead.
SPELLINGS = (
    "Config.Image",
    "Config.MacAddress",
    "Config.Volumes",
    "HostConfig.Binds",
    "HostConfig.Mounts",
    "HostConfig.VolumesFrom",
)
# They are for a terminal that is attached at the start.
STREAMS = ("Config.AttachStdout", "Config.AttachStderr")
# The other labels of Compose are notes to itself, such as its version and hashes.
COMPOSE_LABELS = ("project", "service", "container-number", "oneoff", "network", "volume")
ID = re.compile(r"\b[0-9a-f]{64}\b")
# Longshore gives anonymous volumes names such as shop_db_data-3fa91c.
ANONYMOUS = re.compile(r"[0-9a-f]{64}|.+_.+_.+-[0-9a-f]{6}")


class NotFoundError(LookupError):
    """The engine has answered with status 404."""


class Engine:
    def __init__(self, path: str) -> None:
        self.path = path

    def request(self, method: str, path: str, body: Json = None) -> bytes:
        connection = http.client.HTTPConnection("engine")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(TIMEOUT_S)
            connection.sock.connect(self.path)
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = response.read()
        if response.status >= 400:
            kind = NotFoundError if response.status == http.client.NOT_FOUND else LookupError
            raise kind(f"{method} {path}: {answer.decode().strip()}")
        return answer

    def json(self, method: str, path: str, body: Json = None) -> Json:
        return json.loads(self.request(method, path, body))

    def of_project(self, path: str, project: str) -> Json:
        filters = json.dumps({"label": [f"{COMPOSE}project={project}"]})
        return self.json("GET", f"{path}?all=1&filters={urllib.parse.quote(filters)}")

    def containers(self, project: str) -> dict[str, Json]:
        """The result of `docker inspect` for each started container, by names such as "web.1"."""
        found: dict[str, Json] = {}
        listed = self.of_project("/containers/json", project)
        for entry in sorted(listed, key=lambda entry: str(entry["Names"][0])):
            # Compose creates a container before it waits for dependencies, and Longshore after.
            if entry["State"] == "created":
                continue
            service = entry["Labels"][f"{COMPOSE}service"]
            number = 1 + sum(name.rpartition(".")[0] == service for name in found)
            # A container whose hook has failed may be removed after the listing.
            with contextlib.suppress(NotFoundError):
                found[f"{service}.{number}"] = self.json("GET", f"/containers/{entry['Id']}/json")
        return found

    def defaults(self, image: str) -> Json:
        """A container without any setting. What it has tells nothing about either tool."""
        created = self.json("POST", "/containers/create", {"Image": image})["Id"]
        inspected = self.json("GET", f"/containers/{created}/json")
        self.request("DELETE", f"/containers/{created}")
        return inspected

    def execute(self, container: str, script: str) -> str:
        # With a terminal, the output comes in order and without frames.
        options = {"Cmd": ["sh", "-c", script], "AttachStdout": True, "Tty": True}
        created = self.json("POST", f"/containers/{container}/exec", options)["Id"]
        output = self.request("POST", f"/exec/{created}/start", {"Tty": True})
        return output.decode(errors="replace").replace("\r\n", "\n").strip()


def text(value: Json) -> str:
    return value if isinstance(value, str) else json.dumps(value, sort_keys=True)


def labels(found: dict[str, str] | None) -> Iterator[tuple[str, str]]:
    for name, value in (found or {}).items():
        is_note = name.startswith(COMPOSE) and name.removeprefix(COMPOSE) not in COMPOSE_LABELS
        if not is_note and "longshore" not in name:
            yield f"label {name}", value


def settings(container: Json, defaults: Json) -> Iterator[tuple[str, Json]]:
    yield "Name", container["Name"]
    for part in ("Config", "HostConfig"):
        for key, value in container[part].items():
            name, default = f"{part}.{key}", defaults[part].get(key)
            if (value or None) == (default or None) or name in SPELLINGS + STREAMS:
                continue
            if key == "Labels":
                yield from labels(value)
            elif key == "Env":
                yield name, sorted(set(value) - set(default or ()))
            elif key in ("CapAdd", "CapDrop"):
                yield name, sorted(capability.removeprefix("CAP_") for capability in value)
            elif key != "Hostname" or not re.fullmatch("[0-9a-f]{12}", value):
                yield name, value


def describe(container: Json, defaults: Json) -> Iterator[tuple[str, Json]]:
    state = container["State"]
    has_exited = state["Status"] == "exited"
    yield "state", f"exited {state['ExitCode']}" if has_exited else state["Status"]
    yield from settings(container, defaults)
    for mount in container["Mounts"]:
        name = mount.get("Name", "") if mount["Type"] == "volume" else ""
        name = "anonymous" if ANONYMOUS.fullmatch(name) else name
        words = [mount["Type"], name, "rw" if mount["RW"] else "ro"]
        yield f"mount {mount['Destination']}", " ".join(filter(None, words))
    for network, endpoint in container["NetworkSettings"]["Networks"].items():
        # Longshore's name of a container is a further one; the case `names` covers it.
        own = "-".join(
            container["Config"]["Labels"][COMPOSE + key] for key in ("project", "service")
        )
        aliases = set(endpoint["Aliases"] or ()) - {container["Id"][:12], own}
        yield f"network {network}", sorted(aliases)
        if fixed := {key: value for key, value in (endpoint["IPAMConfig"] or {}).items() if value}:
            yield f"network {network} address", fixed


def observe(engine: Engine, project: str, containers: dict[str, Json], defaults: Json) -> Facts:
    names = {container["Id"]: name for name, container in containers.items()}
    facts = {
        f"{name} {key}": ID.sub(lambda found: names.get(found[0], "ID"), text(value))
        for name, container in containers.items()
        for key, value in describe(container, defaults)
    }
    volumes = engine.of_project("/volumes", project)["Volumes"] or ()
    for kind, things in (("network", engine.of_project("/networks", project)), ("volume", volumes)):
        for thing in things:
            if not ID.fullmatch(thing["Name"]):
                flags = [flag for flag in ("Internal", "EnableIPv6") if thing.get(flag)]
                own = dict(labels(thing["Labels"]))
                words = [thing["Driver"], *flags, *(f"{k[6:]}={v}" for k, v in sorted(own.items()))]
                facts[f"{kind} {thing['Name']}"] = " ".join(words).replace(COMPOSE, "")
    return facts
