"""The steps of a random sequence. Each says what the project must have afterwards, from what the command has printed."""

import dataclasses
import random
import re
import time
from datetime import datetime

from blueprint import ANONYMOUS, VOLUMES
from production import FIRST_STEP, Production, hinted_commands

from checks import eventually, same, says

# The shortest schedule.
KEEP_S = 10


class Sequence(Production):
    def __init__(self, hosts, script):
        super().__init__(hosts, script.blueprint, script.first_host)
        self.script = script
        self.chance = random.Random(f"{script.seed} steps")
        self.points = []
        self.last_backup = None
        # The content of each retained generation by its number, the last one replaced at the end.
        self.retained = {}
        self.generation = None
        self.done = []

    def step(self, name, *arguments):
        # A failure shows all commands, and the output of its own step. The fleet's commands.log has the rest.
        self.transcript = [line for line in self.transcript if not line.startswith(" ")] + [f"# {name}"]
        getattr(self, name)(*arguments)
        self.until_mirrored()
        self.verify()
        self.write()
        self.done.append(name)

    def begin(self):
        # It has no state until its first deploy has ended.
        state, self.blueprint.state = self.blueprint.state, {}
        self.deploy()
        self.blueprint.state = state
        # Drills are steps, so that production is watched meanwhile.
        self.type(f"project set {self.name} --drill 0s")
        for key, value in state.items():
            self.type(f"project set {self.name} {key}={value}")
        # A host reports the first write to a folder a moment later. A mirror leaves no other gap.
        if not self.blueprint.is_mirrored or self.blueprint.mounts_of(["unmarked path"]):
            eventually(self.gaps)
        self.protect()
        if self.blueprint.journal_s:
            self.beside_the_data(".journal").write_text(str(self.blueprint.journal_s))
        self.backup("pause")
        self.generation = self.present_generation()

    def gaps(self):
        return [gap for gap in self.hosts.ask_node("/v1/status")["unprotected"] if gap["session"] == self.name]

    def protect(self):
        """Follows each hint of `status` once, after which the project must be called protected."""
        followed = []

        def open_hints():
            """None while the hints that were followed have yet to take effect."""
            self.until_idle()
            self.until_mirrored()
            gaps = self.gaps()
            new = [gap for gap in gaps if gap["hint"] not in followed]
            return {"new": new} if new or not gaps else None

        # Each wait has its own limit, since a hint may deploy a hundred services.
        while True:
            try:
                new = eventually(open_hints)["new"]
            except AssertionError as error:
                raise AssertionError(f"its hints have not protected it: {self.gaps()}") from error
            if not new:
                return
            followed.append(new[0]["hint"])
            self.follow(new[0])

    def follow(self, gap):
        self.transcript.append(f"# status says: {gap['what']}: {gap['hint']}")
        if "backup: true" in gap["hint"]:
            for mount in self.blueprint.mounts_of(["unmarked path"]):
                mount.kind = self.chance.choice(["saved path", "unsaved path"])
            for mount in self.blueprint.mounts_of(["read-only path"]):
                mount.marks = {"backup": self.chance.choice([True, False])}
            self.write_file()
            self.type("up")
        else:
            commands = hinted_commands(gap["hint"])
            assert commands, "the hint cannot be typed"
            # For the last backup of a volume, the hint shows it, and the text says how to release it.
            for command in commands[:1] + hinted_commands(gap["what"]):
                # That one would change the other sequences. tests/protection/upgrade.py follows it.
                if not command.startswith("project defaults"):
                    self.type(command)

    # Switches.

    def present_generation(self):
        listed = self.hosts.ask_node(f"/v1/sessions/{self.name}/generations")
        return listed[-1]["number"] if isinstance(listed, list) else None

    def switch(self, line, expected):
        """Runs a command that replaces the volumes, while a client writes. `expected` turns its output into the new content."""
        old = {it["Id"][:12] for _, it in self.listed(self.name)}
        began = time.time()
        if self.blueprint.is_mirrored:
            # Each conversion has begun a generation.
            self.generation = self.present_generation()
        with self.client() as acknowledged:
            printed = self.insist(line)
        self.enter(write for write, container in acknowledged.items() if container in old)
        content = expected(printed.partition(FIRST_STEP)[0])

        self.retained[self.generation] = self.ledger.present
        self.generation = self.present_generation()
        self.ledger.switch(self.front().started, content)
        self.enter(write for write, container in acknowledged.items() if container not in old)
        self.verify_order(began)

    def require_named_loss(self, announced, content, typed):
        lost = [write.acknowledged for write in self.ledger.present.writes - content.writes - content.uncertain]
        if lost:
            named = re.search(r"writes of up to (\d+) minute", announced)
            assert named, f"the command drops {len(lost)} writes, and has not said so"
            assert min(max(lost), typed) - min(lost) <= 60 * int(named[1]), "the command understates its loss"

    def return_to_point(self, line, wanted=None, version=None):
        """Without `wanted`, the command chooses the point, and must not pass over the last backup."""
        typed = time.time()

        def expected(announced):
            point = self.point_named_in(announced)
            if wanted:
                same(point["id"], wanted["id"])
            else:
                assert point["taken_at_ms"] >= self.last_backup["taken_at_ms"], f"{point['id']} is not the newest point"
            content = self.ledger.content_of(point)
            self.require_named_loss(announced, content, typed)
            return dataclasses.replace(content, version=version or content.version)

        self.switch(line, expected)

    # The steps of one project.

    def backup(self, consistency=None):
        consistency = consistency or self.chance.choice(["pause", "pause", "stop"])
        with self.client() as acknowledged:
            self.last_backup = self.take_point(f"--consistency {consistency}")
        self.enter(acknowledged)
        self.points.append(self.last_backup)
        if consistency == "stop":
            # The command starts the containers again, and does not wait for them.
            self.until_ready()

    def deploy_again(self, line):
        """A rebuilt project is as of its point. If its folder was renamed after that, `up` asks for `--take-over`."""
        may_be_refused = {"rename_folder", "rebuild"} <= set(self.done)
        return self.insist(line) if may_be_refused else self.type(line)

    def update(self):
        content = dataclasses.replace(self.ledger.present, version=len(self.ledger.history) + 1)
        self.write_file(content.version)
        self.deploy_again("up")
        self.ledger.switch(self.front().started, content)

    def restore(self):
        point = self.chance.choice([None, *self.points])
        self.return_to_point(f"point restore {point['id'] if point else self.name}", point)

    def restore_from_target(self):
        self.type(f"target copy {self.name}")
        self.return_to_point(f"point restore {self.name} --target vault")

    def restore_as(self):
        copy = f"{self.name}-copy{len(self.done)}"
        with self.untouched():
            printed = self.insist(f"point restore {self.name} --as {copy}")
            self.verify_content(self.containers(copy), self.ledger.content_of(self.point_named_in(printed)))
            self.type(f"down {copy}")

    def undo(self):
        if not self.retained:
            self.restore()
            self.write()
        typed = time.time()
        number = self.chance.choice(list(self.retained))
        is_default = number == list(self.retained)[-1] and not self.blueprint.is_mirrored
        option = "" if is_default else f"--to {number}"
        content = self.retained.pop(number)

        def expected(announced):
            self.require_named_loss(announced, content, typed)
            return content

        self.switch(f"project undo {self.name} {option}", expected)

    def move(self):
        home = self.front().host
        target = self.chance.choice([host for host in self.hosts.numbers if host != home])
        is_swap = self.blueprint.is_mirrored and self.mirror_view()["mirror"] == f"p{target}"
        self.switch(f"project move {self.name} --to p{target}", lambda _: self.ledger.present)
        if is_swap:
            # The old image makes room for the new mirror.
            self.retained.popitem()
        same({container.host for container in self.containers().values()}, {target})

    def drill(self):
        with self.untouched():
            if self.chance.random() < 0.5:
                self.type(f"point test {self.name}")
            else:
                self.type(f"target copy {self.name}")
                self.type(f"target drill {self.name}")

    def down(self):
        self.until_idle()
        self.type(f"down {self.name}")

    def up(self):
        self.write_file()
        return self.insist("up")

    def down_and_up(self):
        self.down()
        self.up()

    def down_and_restore(self):
        self.down()
        self.restore()
        replaced = list(self.retained)[-1]
        # No services ran on the replaced volumes, so an undo starts those of the point.
        self.retained[replaced] = dataclasses.replace(self.retained[replaced], version=self.ledger.present.version)

    def lose_volumes(self):
        """Deletes the volumes behind the fleet's back, and returns when all points are older than the schedule keeps them."""
        self.backup("pause")
        containers = self.containers()
        home = self.front().host
        volumes = {
            containers[it.name].volumes[mount.target] for it in self.servers() for mount in it.mounts_of(VOLUMES + ANONYMOUS)
        }
        if not volumes:
            return self.down_and_restore()
        self.down()
        if self.blueprint.is_mirrored:
            # The engine's volumes only lead to the folders in the image.
            self.hosts.docker(home, "volume", "rm", *volumes)
            return self.up()
        self.type(f"project set {self.name} --points every={KEEP_S}s,keep={KEEP_S}s")
        self.hosts.docker(home, "volume", "rm", *volumes)
        eventually(lambda: self.session()["newest"]["age_ms"] > 1000 * KEEP_S)

        restores = [f"point restore {self.name}"]
        if self.chance.random() < 0.7:
            printed = self.up()
            says(printed, "anew")
            restores += [it for it in hinted_commands(printed) if it.startswith("point restore")][:1]
            self.take_point()
        self.type(f"project set {self.name} --points every=15m,keep=24h")
        self.return_to_point(self.chance.choice(restores))
        self.retained.clear()
        self.points.clear()
        self.backup("pause")

    def rename_folder(self):
        if self.chance.random() < 0.5:
            self.down()
        self.until_idle()
        self.folder = self.folder.rename(f"{self.folder}x")
        self.up()

    def rename_service_and_volume(self):
        """The plan must name all data that stays behind, and the old names must bring it back."""
        service = self.blueprint.services[0]
        volumes = service.mounts_of(VOLUMES)[:1]
        anonymous = service.mounts_of(ANONYMOUS)
        left = [mount.source for mount in volumes] + [mount.target.strip("/") for mount in anonymous]

        def rename(change):
            service.name = change(service.name)
            for mount in volumes:
                mount.source = change(mount.source)
            self.write_file()

        rename(lambda name: f"{name}x")
        plan = self.deploy_again("up --prune --dry-run")
        for name in left:
            assert re.search(rf"{name}\b.* stays", plan), f"the plan does not say that the data of {name} stays behind"
        self.deploy_again("up --prune")
        rename(lambda name: name.removesuffix("x"))
        self.type("up --prune")
        self.backup("pause")

    # Its part in the disasters of the fleet.

    def prepare_for(self, disaster):
        self.protect()
        self.home = self.front().host
        if self.blueprint.is_mirrored:
            self.hosts.run("sync", "--file-system", self.beside_the_data(""))
        if self.fails_over_by_itself():
            eventually(lambda: self.session()["failover"]["guarded"])
        if not disaster.victim:
            self.type(f"target copy {self.name}")
            self.copied = self.session()["newest"]

    def failover(self):
        def hints():
            return [it for gap in self.gaps() for it in hinted_commands(gap["hint"]) if it.startswith("project failover")]

        # A failover repeats the deploys since its point.
        self.return_to_point(f"{eventually(hints)[0]} --yes", version=self.ledger.present.version)

    def fails_over_by_itself(self):
        return self.blueprint.is_mirrored and self.blueprint.settings.get("failover") != "manual"

    def take_over(self):
        """Its mirror does, with every write."""
        if not self.fails_over_by_itself():
            eventually(lambda: self.mirror_view().get("whole_until_ms"))
            [command] = hinted_commands(self.mirror_view()["hint"])
            return self.switch(f"{command} --yes", lambda _: self.ledger.present)
        eventually(lambda: self.listed(self.name), 300)
        self.until_idle()
        self.until_ready()
        self.ledger.switch(self.front().started, self.ledger.present)
        self.verify_order(0)

    def rebuild(self, printed):
        self.transcript += re.findall(rf"^.*\b{self.name}\b.*", printed, re.MULTILINE)
        named = re.search(rf"^{self.name} is back, as of (\S+)", printed, re.MULTILINE)
        assert named, "the rebuild has not brought it back"
        same(datetime.fromisoformat(named[1]).timestamp(), self.copied["taken_at_ms"] // 1000)
        self.until_mirrored()
        self.ledger.switch(self.front().started, self.ledger.content_of(self.copied))
        self.verify_order(0)
        self.points.clear()
        self.retained.clear()
        self.generation = self.present_generation()
        self.protect()
