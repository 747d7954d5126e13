"""A compose project with clients, and what a user types for it."""

import contextlib
import json
import re
import time

from checks import eventually
from exec_clients import RETURN_LIMIT_S, Client, MariaDbRows, PostgresRows, SqliteRows, Uploads, writing
from image_hosts import at_once, service
from mirror_hosts import SILENCE

# The suite `automatic` has the default, with which the fleet would be quicker than the test's commands.
MIRRORED_BY_COMMAND = {"mirror": True, "failover": "manual"}


def number_of(node):
    return int(node.removeprefix("p"))


def commands_in(text):
    """The hints of a message."""
    return re.findall(r"`longshore ([^`]+)`", text)


class Project:
    """Its service `app` has a folder of the project and an anonymous volume. `databases` adds more."""

    def __init__(self, hosts, name, *databases):
        self.hosts = hosts
        self.name = name
        self.folder = hosts.files / name
        (self.folder / "uploads").mkdir(parents=True)
        self.settings = dict(MIRRORED_BY_COMMAND)
        self.services = {"app": service(image=hosts.shell_image, volumes=["./uploads:/uploads", "/thumbnails"])}
        self.clients = [Client(self, place, Uploads("app", f"/{place}")) for place in ("uploads", "thumbnails")]
        # Hosts that its clients do not try.
        self.unreachable = set()
        self.external = set()
        self.has_tables = False
        for database in databases:
            self.add_database(database)

    def add_database(self, name):
        if name == "postgres":
            application = PostgresRows(name)
            keys = {"volumes": ["rows:/var/lib/postgresql/data"], "environment": {"POSTGRES_PASSWORD": "test"}}
        elif name == "mariadb":
            application = MariaDbRows(name)
            # 10.11.14 does not repair a torn first page of a table's own file.
            keys = {
                "command": ["--innodb-file-per-table=0", "--innodb-log-file-size=8M"],
                "environment": {"MARIADB_ROOT_PASSWORD": "test", "MARIADB_DATABASE": "shop"},
            }
        else:
            application = SqliteRows(name)
            keys = {"volumes": ["sqlite:/data"], "command": ["sleep", "infinity"], "init": True}
        self.services[name] = service(image=self.hosts.image_of("python" if name == "sqlite" else name), **keys)
        self.clients.append(Client(self, name, application))

    # Commands.

    def command(self, line, on=None):
        """As on a host of the fleet, so that `./uploads` is used in place."""
        hosts = self.hosts
        on = on or next(number for number in hosts.alive() if number not in self.unreachable)
        node = [hosts.longshore, "--data-dir", hosts.folder / str(on)]
        return ["env", f"--chdir={self.folder}", f"DOCKER_HOST={hosts.engines[on - 1]}", *node, *line.split()]

    def attempt(self, line, on=None):
        return self.hosts.attempt(*self.command(line, on))

    def type(self, line, on=None, code=0):
        ended = self.hosts.run(*self.command(line, on), code=code)
        return ended.stdout + ended.stderr

    def view(self, line):
        """The JSON of a command, or None if it fails."""
        return json.loads(self.attempt(f"{line} --format json").stdout or "null")

    def content(self):
        mounts = [mount for keys in self.services.values() for mount in keys.get("volumes", [])]
        names = [mount.split(":")[0] for mount in mounts if mount[0].isalpha()]
        volumes = {name: {"external": True} if name in self.external else {} for name in names}
        return {"name": self.name, "services": self.services, "volumes": volumes, "x-longshore": self.settings}

    def write_file(self):
        (self.folder / "compose.yaml").write_text(json.dumps(self.content(), indent=1))

    def up(self, on=None, code=0):
        """`on`: the host of a new project."""
        self.write_file()
        said = self.type(f"up --on p{on}" if on else "up", on, code)
        for client in self.clients if not self.has_tables else ():
            with client.connected() as application:
                application.set_up()
        self.has_tables = True
        self.hosts.sync_disks()
        return said

    def start(self, on):
        self.up(on)
        self.write_some()
        self.until_mirrored()

    def fail_over(self, options=""):
        """Its home must be off. Returns what the command has printed, and sets `failover_s`."""
        line = f"project failover --confirmed-off --yes {options}"
        self.until("home_silent")
        began = time.monotonic()
        said = self.type(line)
        self.failover_s = time.monotonic() - began
        self.hosts.sync_disks()
        return said

    def is_removed(self):
        """Fails for a moment after a host has returned."""
        ended = self.attempt("down --volumes --yes")
        return ended.returncode == 0 or "there is no project" in ended.stderr

    # Its state.

    def mirror_view(self):
        return eventually(lambda: self.view("project mirror"))

    def until(self, *states, limit_s=RETURN_LIMIT_S):
        """Returns the view of `project mirror` once it has one of these states."""
        views = []

        def reached():
            views.append(self.mirror_view())
            return views[-1]["state"] in states and views[-1]

        try:
            return eventually(reached, limit_s)
        except AssertionError:
            raise AssertionError(f"{self.name} is not {' or '.join(states)}: {views[-1:]}") from None

    def until_mirrored(self):
        """The volumes that its clients have written to must be among the mirrored ones."""
        written = sum(bool(client.writes) for client in self.clients)
        eventually(lambda: len((self.view("project inspect") or {}).get("volumes", [])) >= written)
        return self.until("mirrored")

    def until_guarded(self):
        """From then on, the loss of its home needs no command."""

        def is_guarded():
            view = self.view("project inspect") or {}
            is_idle = not any(job["running"] for job in view.get("jobs", []))
            return is_idle and (view.get("failover") or {}).get("guarded") and self.mirror_view()["state"] == "mirrored"

        eventually(is_guarded, RETURN_LIMIT_S)
        self.hosts.sync_disks()

    def home(self):
        return number_of(self.mirror_view()["home"])

    def mirror(self):
        return number_of(self.mirror_view()["mirror"])

    def copy_on(self, number):
        """The copy that this host has of the newest image. The fleet may have no other mirrored project."""

        def newest():
            copies = self.hosts.copies_on(number)
            return max(copies, key=lambda copy: copy.status()["record"]["term"], default=None)

        return eventually(newest)

    def set_aside(self):
        hosts = self.hosts
        return hosts.ask_node(f"/v1/sessions/{self.name}/failover")["set_aside"]

    def until_old_homes_have_reported(self):
        """A former home mounts its copy after it has judged whether that has writes of its own."""
        copies = [copy for number in self.hosts.numbers for copy in self.hosts.copies_on(number)]

        def has_reported(copy):
            report = copy.look() if copy.folder.exists() else None
            return not report or report["status"]["role"] != "home" or report["mount"]["state"] == "mounted"

        eventually(lambda: all(map(has_reported, copies)))

    def containers(self):
        """The id and the start of each one that runs."""
        hosts = self.hosts
        home = self.home()
        ids = [container for name in self.services for container in hosts.running(home, self.name, name)]
        return {it: hosts.ask_engine(home, f"/containers/{it}/json")["State"]["StartedAt"] for it in ids}

    def running_on(self):
        hosts = self.hosts
        found = set()
        for number in filter(hosts.has_power, hosts.numbers):
            with contextlib.suppress(*SILENCE):
                found |= {number for name in self.services if hosts.running(number, self.name, name)}
        return found

    # Its data.

    def writes(self, since=0):
        return [write for client in self.clients for write in client.writes if write.acknowledged > since]

    def until_written(self, count=5, on=None):
        """Waits until each client has had so many more writes acknowledged."""
        began = time.monotonic()

        def count_of(client):
            return sum(write.began > began and on in (None, write.host) for write in client.writes)

        eventually(lambda: all(count_of(client) >= count for client in self.clients), RETURN_LIMIT_S)

    @contextlib.contextmanager
    def writing(self):
        with writing(self.clients):
            self.until_written()
            yield

    def write_some(self, on=None):
        with writing(self.clients):
            self.until_written(on=on)

    @contextlib.contextmanager
    def losing_nothing(self):
        """Its clients write before, during and after the block."""
        with self.writing():
            yield
            self.until_written()
        self.require_all_writes()

    def lost(self):
        return [write for lost in at_once(Client.lost, self.clients) for write in lost]

    def require_all_writes(self):
        lost = self.lost()
        assert not lost, f"{len(lost)} of {len(self.writes())} acknowledged writes are lost, such as {lost[0]}"

    def require_loss_of(self, writes):
        """Exactly these are gone. Later checks do not ask for them."""
        lost = set(self.lost())
        assert writes and lost == set(writes), f"{len(lost - set(writes))} more are lost, {len(set(writes) - lost)} are there"
        for client in self.clients:
            client.writes = [write for write in client.writes if write not in lost]

    def remember(self, writes):
        """For lost writes that must be back."""
        for client in self.clients:
            client.writes += [write for write in writes if write.client == client.name]

    def longest_write_s(self, since):
        return max(write.acknowledged - write.began for write in self.writes(since))

    def longest_gap_s(self, since):
        """The longest time between two acknowledgements of one client."""
        gaps = [
            later.acknowledged - earlier.acknowledged
            for client in self.clients
            for earlier, later in zip(client.writes, client.writes[1:], strict=False)
            if later.acknowledged > since
        ]
        return max(gaps)


@contextlib.contextmanager
def project_on(hosts, name, *databases):
    """A project for one check. It is removed afterwards, so that the next check finds no other copies."""
    project = Project(hosts, name, *databases)
    try:
        yield project
    finally:
        project.unreachable.clear()
        hosts.heal()
        eventually(project.is_removed)
        eventually(lambda: not any(map(hosts.copies_on, hosts.numbers)))
