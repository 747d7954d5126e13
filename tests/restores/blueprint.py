"""A project of busybox services, and its compose file."""

import json
from dataclasses import dataclass, field

from layers import Image, shell_layer, tar_of, write_layer

# The kinds of mounts whose data is in recovery points.
VOLUMES = ("volume", "volume with a name")
ANONYMOUS = ("anonymous volume", "image volume")
SAVED = (*VOLUMES, "external volume", *ANONYMOUS, "folder", "data folder", "file", "saved path")
# All hosts see the same files there, as on a NAS, and no command may change them.
SHARED = ("shared volume", "unsaved path", "unmarked path")
READ_ONLY = ("read-only folder", "read-only path", "secret", "config")
DISPOSABLE = ("tmpfs", "scratch volume")
FILES = ("file", "secret", "config")

# Each start writes to all mounts, so a copy that reaches production's data changes it. A journal takes long to replay.
START = b"""#!/bin/sh
trap 'sleep $STOP_S; exit 0' TERM
rm -f /ready
for ledger in $LEDGERS; do echo start >>$ledger; done
[ "$1" = job ] && exit 0
for ledger in $LEDGERS; do
    [ -e $ledger.broken ] && { echo "cannot read the database"; sleep 99999 & wait; }
    [ -e $ledger.fatal ] && { echo "cannot read the database"; exit 1; }
    [ -e $ledger.journal ] && { sleep $(cat $ledger.journal) & wait; rm $ledger.journal; }
done
sleep $START_S & wait
for other in $NEEDS; do until wget -qO /dev/null http://$other/; do sleep 1; done; done
httpd -h /www
touch /ready
sleep 99999 & wait
"""
# The answer tells which container has acknowledged the write.
WRITE = b"""#!/bin/sh
echo $QUERY_STRING >>${LEDGERS%% *} && printf 'Content-Type: text/plain\\r\\n\\r\\nstored by %s.' $HOSTNAME
"""


def publish_images(hosts):
    files = {"start": START, "www/cgi-bin/write": WRITE, "www/index.html": b"ready"}
    layers = [shell_layer(hosts.files), write_layer(hosts.files, tar_of(files))]
    for tag, volumes in {"plain": {}, "volume": {"/declared": {}}}.items():
        image = Image(f"{hosts.registry}/library/ledger:{tag}", layers, settings={"Cmd": ["/start"], "Volumes": volumes})
        image.publish(hosts.folder / "h/registry/data")


@dataclass
class Mount:
    kind: str
    target: str
    source: str
    # Of a read-only mount.
    content: str = "unchanged"
    marks: dict = field(default_factory=dict)

    @property
    def ledger(self):
        """The file with the markers, as containers see it."""
        return self.target if self.kind in FILES else f"{self.target}/ledger"


@dataclass
class Service:
    name: str
    mounts: list[Mount] = field(default_factory=list)
    after: list["Service"] = field(default_factory=list)
    is_job: bool = False
    # The settings of its health check, if it has one.
    check: dict = field(default_factory=dict)
    start_s: int = 0
    stop_s: int = 0
    variables: dict = field(default_factory=dict)
    # Further keys of the compose file.
    keys: dict = field(default_factory=dict)

    def mounts_of(self, kinds):
        return [mount for mount in self.mounts if mount.kind in kinds]

    @property
    def condition(self):
        if self.is_job:
            return "service_completed_successfully"
        return "service_healthy" if self.check else "service_started"


@dataclass
class Blueprint:
    name: str
    # Clients write to the first mount of the first service, which is in recovery points.
    services: list[Service]
    # Without a published port it has no network either, which saves much processor time.
    port: int | None = None
    # How long a start takes on the data of the first backup.
    journal_s: int = 0
    state: dict = field(default_factory=dict)
    # Its top-level `x-longshore`.
    settings: dict = field(default_factory=dict)

    @property
    def is_mirrored(self):
        return "mirror" in self.settings

    def mounts_of(self, kinds):
        return list({mount.target: mount for service in self.services for mount in service.mounts_of(kinds)}.values())


def create(file, content=""):
    if not file.exists():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)


class ComposeFile:
    """Also creates the files that it mounts. Absolute paths are below `paths`."""

    def __init__(self, blueprint, folder, paths):
        self.blueprint = blueprint
        self.folder = folder
        self.paths = paths
        self.top = {"name": blueprint.name, "volumes": {}, "secrets": {}, "configs": {}}
        if blueprint.settings:
            self.top["x-longshore"] = blueprint.settings

    def write(self, version):
        self.folder.mkdir(exist_ok=True)
        services = {service.name: self.service(service, version) for service in self.blueprint.services}
        (self.folder / "compose.yaml").write_text(json.dumps({**self.top, "services": services}, indent=1))

    def service(self, service, version):
        port = self.blueprint.port
        variables = {
            "VERSION": str(version),
            "LEDGERS": " ".join(mount.ledger for mount in service.mounts_of(SAVED + SHARED + DISPOSABLE)),
            "NEEDS": " ".join(other.name for other in service.after if port and not other.is_job),
            "START_S": str(service.start_s),
            "STOP_S": str(service.stop_s),
        }
        keys = {
            "image": "${REGISTRY}/ledger:" + ("volume" if service.mounts_of(["image volume"]) else "plain"),
            "environment": variables | service.variables,
            "depends_on": {other.name: {"condition": other.condition} for other in service.after},
            "volumes": [self.volume(it) for it in service.mounts if it.kind not in ("image volume", "secret", "config")],
            "secrets": [self.declared_file("secrets", mount) for mount in service.mounts_of(["secret"])],
            "configs": [self.declared_file("configs", mount) for mount in service.mounts_of(["config"])],
        }
        keys |= {"command": ["/start", "job"]} if service.is_job else {"restart": "always"}
        if service.check:
            keys["healthcheck"] = {"test": ["CMD", "cat", "/ready"], **service.check}
        else:
            keys["deploy"] = {"update_config": {"monitor": "2s"}}
        if not port:
            keys["network_mode"] = "none"
        elif service is self.blueprint.services[0]:
            keys["ports"] = [f"{port}:80"]
        return keys | service.keys

    def declared_file(self, section, mount):
        create(self.folder / mount.source, mount.content)
        self.top[section][mount.source] = {"file": mount.source}
        return {"source": mount.source, "target": mount.target}

    def volume(self, mount):
        if mount.kind == "tmpfs":
            keys = {"type": "tmpfs"}
        elif mount.kind == "anonymous volume":
            keys = {"type": "volume"}
        elif mount.kind == "scratch volume":
            keys = {"type": "volume", "x-longshore": {"scratch": True}}
        elif "volume" in mount.kind:
            self.top["volumes"][mount.source] = self.declaration(mount)
            keys = {"type": "volume", "source": mount.source}
        else:
            keys = self.bind(mount)
        return {"target": mount.target, **keys}

    def declaration(self, mount):
        if mount.kind == "shared volume":
            create(self.paths / mount.source / "ledger")
            options = {"type": "none", "o": "bind", "device": str(self.paths / mount.source)}
            return {"driver_opts": options, "x-longshore": {"shared": True}}
        if mount.kind == "volume":
            return {}
        return {"name": f"{self.blueprint.name}-{mount.source}", "external": mount.kind == "external volume"}

    def bind(self, mount):
        source = str(self.paths / mount.source) if mount.kind.endswith("path") else f"./{mount.source}"
        path = self.folder / source
        if mount.kind in READ_ONLY:
            create(path / "ledger", mount.content)
        elif mount.kind == "file":
            create(path)
        else:
            path.mkdir(parents=True, exist_ok=True)
        marks = {"data folder": {"data": True}, "saved path": {"backup": True}, "unsaved path": {"backup": False}}
        return {
            "type": "bind",
            "source": source,
            "read_only": mount.kind in READ_ONLY,
            "x-longshore": marks.get(mount.kind, mount.marks),
        }
