"""The example `notes` with its migration and its dump: from a laptop, from Git, through an update and a failover.

Usage: laptop-bench.py LONGSHORE
"""

import json
import socket
import statistics
import sys
from typing import Any

from applications import APPLICATIONS, copy_example, wait_for, when_it_answers
from hosts import SCRIPTS, CheckError, Hosts, require, running_hosts, seconds

NOTES = APPLICATIONS["notes"]
FILES = "-f compose.yaml -f daily.yaml"
COMMIT = "git add -A && git -c user.name=ci -c user.email=ci@example commit -qm change"
ROUNDS = 3
# The host of the data. The first one has the Git server, and stays up.
HOME = 2


class Laptop:
    def __init__(self, hosts: Hosts) -> None:
        self.hosts, self.site = hosts, NOTES.site(hosts.addresses[0], NOTES.port)
        home, self.login = hosts.folder, f"ssh://root@{hosts.addresses[0]}"
        copy_example("notes", home / "notes")
        (home / "bin").mkdir()
        (home / "bin/longshore").symlink_to(hosts.longshore)
        options = f"-F /dev/null -i {home}/key -o UserKnownHostsFile={home}/known -o StrictHostKeyChecking=accept-new"
        (home / "bin/ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh {options} "$@"\n')
        (home / "env").write_text(f"REGISTRY={hosts.registry}/library\nDUMP_AT=*/20 * * * * *\n")
        self.type("chmod +x ../bin/ssh; mkdir -p /run/sshd; for it in key host; do ssh-keygen -qt ed25519 -N '' -f ../$it; done")
        settings = [f"ListenAddress {hosts.addresses[0]}", f"HostKey {home}/host", f"AuthorizedKeysFile {home}/key.pub"]
        (home / "sshd").write_text("\n".join([*settings, "StrictModes no", "PidFile none", "AuthenticationMethods publickey"]))
        # It ends with the power of its host.
        hosts.run(*hosts.within(1), "/usr/sbin/sshd", "-f", home / "sshd")
        self.type(f"echo data >.gitignore && git init -q && git remote add origin {self.login}{home}/notes && {COMMIT}")

    def type(self, line: str) -> str:
        home = self.hosts.folder
        return self.hosts.run(
            "sh", "-ec", f"export XDG_CONFIG_HOME={home} PATH={home}/bin:$PATH; {line}", cwd=home / "notes"
        ).stdout

    def activity(self) -> Any:
        return json.loads(self.hosts.command("api", "/v1/projects/notes/activity").stdout)

    def successes(self, trigger: str) -> list[int]:
        return [it["number"] for it in self.activity()["runs"] if it["trigger"] == trigger and it["exit_code"] == 0]

    def verify(self, migrations: int) -> None:
        """The application is whole, and a new row gets into a dump."""
        wait_for("the deploy", lambda: self.activity()["deploys"][-1]["result"] == "done")
        when_it_answers(self.site.verify)
        self.site.write()
        last = max(it["number"] for it in self.activity()["runs"])
        wait_for("a dump", lambda: max(self.successes("schedule"), default=0) > last)
        dump = self.type("longshore deploy run dump -- cat /dumps/notes.sql")
        require(all(row in dump for row in self.site.rows), "the dump lacks rows")
        require(len(self.successes("pre_start")) == migrations, f"the migration has not run {migrations} times")


def deploy(laptop: Laptop) -> None:
    address, up = f"{laptop.login}{laptop.hosts.folder}/1/longshore.sock", f"up {FILES} --env-file ../env --on p{HOME}"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        laptop.type(f"longshore context add detour ssh://root@127.0.0.1:{silent.getsockname()[1]} {address}; longshore {up}")
        laptop.type(f"longshore context add direct {address}; longshore context use direct")
        laptop.verify(migrations=1)

        def through(context: str) -> float:
            return seconds(lambda: laptop.type(f"longshore --context {context} {up}"))

        later = statistics.median(through("detour") - through("direct") for _ in range(ROUNDS))
    print(f"  with a silent first host, a deploy ends {later:.1f} s later (median of {ROUNDS})", flush=True)


def push(laptop: Laptop) -> None:
    laptop.type("longshore secret set key <../key; longshore secret set env <../env")
    laptop.type(f"longshore follow $(git remote get-url origin) {FILES} --key-secret key --env-secret env")
    before, source = len(laptop.successes("pre_start")), laptop.hosts.folder / "notes/app/notes.py"
    source.write_text(source.read_text().replace('@app.get("/notes")', '@app.get("/new")\n@app.get("/notes")'))
    # The worst moment: the fleet has just looked.
    laptop.type(f"longshore sync; {COMMIT}")
    took = seconds(lambda: wait_for("the new version", lambda: bool(laptop.site.request("/new"))))
    laptop.verify(before + 1)
    print(f"  a commit was built, migrated and served after {took:.0f} s", flush=True)
    for line in ("restart web", "rollback"):
        laptop.type(f"longshore {line}")
        laptop.verify(before + 1)
    print("  a restart and a rollback ran no migration", flush=True)


def update(laptop: Laptop) -> None:
    hosts, image = laptop.hosts, f"{laptop.hosts.registry}/library/redis:7"
    policy = {"services": {"redis": {"x-longshore": {"update": {"cron": "*/10 * * * * *"}}}}}
    (hosts.folder / "update.yaml").write_text(json.dumps(policy))
    laptop.type(f"longshore unfollow; longshore up {FILES} -f ../update.yaml --env-file ../env; longshore resume")
    before = len(laptop.successes("pre_start"))
    hosts.docker(1, "commit", "--change", "ENV BUILD=2", hosts.docker(1, "create", image).strip(), image)
    hosts.docker(1, "push", image)
    wait_for("an update with a point", lambda: bool(laptop.activity()["deploys"][-1]["point"]))
    laptop.verify(before)
    require(laptop.type("longshore exec redis printenv BUILD") == "2\n", "Redis has its old image")
    print("  a scheduled update took a recovery point, and deployed the new image", flush=True)


def fail_over(laptop: Laptop) -> None:
    before = len(laptop.successes("pre_start"))
    when_it_answers(laptop.site.verify)
    laptop.type("longshore stop dump; longshore point create notes")
    laptop.hosts.power_off(HOME)
    laptop.type("sleep 20; longshore project failover notes --confirmed-off; longshore start dump")
    laptop.verify(before)
    print("  after a failover the dumps go on, and no migration ran", flush=True)


if __name__ == "__main__":
    try:
        with running_hosts(sys.argv[1]) as started:
            started.run(SCRIPTS / "app-images", "push", started.registry, *NOTES.images)
            machine = Laptop(started)
            for step in (deploy, push, update, fail_over):
                step(machine)
    except CheckError as error:
        sys.exit(str(error))
