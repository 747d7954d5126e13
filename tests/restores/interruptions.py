"""Restores and moves that go wrong. Each ends with a clear error, and both the old and the restored data stay within reach."""

import itertools
import os
import re
import signal
import time
from pathlib import Path

from blueprint import Blueprint, Mount, Service, publish_images
from production import Production, hinted_commands

from checks import same, says
from layers import MIB

INTERRUPTED = 130
# How long a command may take to notice a dead node.
ERROR_WITHIN_S = 120
LOOK_PAUSE_S = 0.002
STEPS = {
    "restore": ["validate", "fill", "stop", "switch", "verify"],
    "move": ["copy", "validate", "fill", "stop", "catch up", "switch", "verify"],
    "undo": ["validate", "stop", "switch", "verify"],
}
PORTS = itertools.count(8000)


def catches(process, number):
    mask = re.search(r"SigCgt:\s*(\w+)", Path(f"/proc/{process.pid}/status").read_text())[1]
    return int(mask, 16) & (1 << (number - 1))


class Shop(Production):
    """It runs on p2, and has writes before and after its point. The node p1 never dies."""

    def __init__(self, hosts, flaw=None):
        port = next(PORTS)
        db = Service("db", [Mount("volume", "/data", "data")], check={"interval": "2s"}, start_s=2, stop_s=1)
        super().__init__(hosts, Blueprint(f"shop{port}", [db], port), first_host=2)
        self.flaw = flaw

    def __enter__(self):
        self.deploy()
        self.first_host = 1
        # Copies must last long enough to be interrupted.
        self.beside_the_data(".ballast").write_bytes(os.urandom(8 * MIB))
        if self.flaw:
            self.beside_the_data(self.flaw).touch()
        self.point = self.take_point()
        if self.flaw:
            self.beside_the_data(self.flaw).unlink()
        self.write()
        return self

    def __exit__(self, kind, *_):
        if kind:
            self.attempt(f"project inspect {self.name}")
            print("\n".join(self.transcript), flush=True)
        self.attempt(f"down {self.name}")

    def runs_on(self, content):
        self.ledger.switch(self.front().started, content)
        self.verify()

    def generations(self):
        return self.hosts.view(f"project generations {self.name}")

    def require_retained(self, content):
        """Reads the generation to which an undo would return."""
        [number] = [it["number"] for it in self.generations() if it["undo"]]
        point = self.take_point(f"--generation {number}")
        self.ledger.compare({"/data/ledger": self.type(f"point get {point['id']} data:/ledger").split()}, content)


class Trial:
    """A command whose job is under way."""

    def __init__(self, shop, kind):
        self.shop = shop
        self.hosts = shop.hosts
        self.kind = kind
        # What the project has once the command has succeeded. A client goes on adding to the present content.
        self.goal = shop.ledger.present
        if kind == "restore":
            self.line = f"point restore {shop.point['id']}"
            self.goal = shop.ledger.content_of(shop.point)
        elif kind == "move":
            self.line = f"project move {shop.name} --to p3"
        else:
            self.line = f"project undo {shop.name}"
            shop.type(f"point restore {shop.name}")
            shop.runs_on(shop.ledger.content_of(shop.point))

    def start(self, step):
        """Returns the job once it has reached the step. The shortest steps can pass between two looks."""
        hosts = self.hosts
        self.command = hosts.spawn("command", hosts.longshore, "--data-dir", hosts.folder / "1", *self.line.split())
        while self.command.poll() is None:
            for job in self.shop.session()["jobs"]:
                if job["running"] and job["kind"] == self.kind and job["step"] >= STEPS[self.kind].index(step):
                    same(job["steps"], STEPS[self.kind])
                    return job
            time.sleep(LOOK_PAUSE_S)
        raise AssertionError(f"the command has ended before the step {step}: {self.output()}")

    def output(self):
        try:
            self.command.wait(ERROR_WITHIN_S)
        finally:
            printed = (self.hosts.folder / "command.log").read_text()
            self.shop.transcript += [f"$ longshore {self.line}", printed]
        return printed

    def press_ctrl_c(self, job):
        # Until it follows the job, Ctrl-C ends it as any program.
        while not catches(self.command, signal.SIGINT) and self.command.poll() is None:
            time.sleep(LOOK_PAUSE_S)
        self.command.send_signal(signal.SIGINT)
        printed = self.output()
        same(self.command.returncode, INTERRUPTED)
        says(printed, "interrupted", "goes on")
        says(self.shop.type(hinted_commands(printed)[-1]), job["id"])
        self.shop.until_idle()
        same([it["error"] for it in self.shop.session()["jobs"] if it["id"] == job["id"]], [None])

    def cut_power(self, job):
        """The host that does the step stays off until the command has ended."""
        victim = int(job["node"].removeprefix("p"))
        self.hosts.nodes[victim].kill()
        self.hosts.lose(victim)
        try:
            printed = self.output()
            # The other host finishes a move whose old host has done its part.
            if self.command.returncode != 0:
                says(printed.partition("error: ")[2], job["node"], "hint: ")
        finally:
            self.hosts.power_on(victim)
            self.hosts.until_all_are_alive()
        self.shop.until_idle()

    def run(self, step, fault):
        """Returns the step that the fault has hit."""
        shop = self.shop
        old = shop.ledger.present
        before = shop.front()
        with shop.client() as acknowledged:
            job = self.start(step)
            fault(self, job)
            shop.until_ready()

        if shop.front().volumes == before.volumes:
            assert self.command.returncode != 0, "the command has succeeded, but the old data is in use"
            shop.enter(acknowledged)
            shop.verify()
            shop.type(self.line)
            shop.runs_on(self.goal)
        else:
            shop.enter(write for write, container in acknowledged.items() if container == before.name)
            shop.ledger.switch(shop.front().started, self.goal)
            shop.enter(write for write, container in acknowledged.items() if container != before.name)
            shop.verify()
        shop.require_retained(old)
        return job["steps"][job["step"]]


def at_each_step(hosts, kind, fault):
    hit = []
    for step in STEPS[kind]:
        with Shop(hosts) as shop:
            hit.append(Trial(shop, kind).run(step, fault))
    return ", ".join(hit)


def restore_flawed_data(hosts, flaw):
    with Shop(hosts, flaw) as shop:
        old = shop.ledger.present
        error = shop.type(f"point restore {shop.name}", code=1)
        says(error, f"{shop.name}-db on p2", "cannot read the database")
        shop.require_retained(old)
        [undo] = {it for it in hinted_commands(error) if it.startswith("project undo")}
        shop.type(undo)
        shop.runs_on(old)
        shop.require_retained(shop.ledger.content_of(shop.point))


def set_up(hosts):
    publish_images(hosts)


def check_data_on_which_it_never_becomes_healthy(hosts):
    restore_flawed_data(hosts, ".broken")


def check_data_on_which_it_exits(hosts):
    restore_flawed_data(hosts, ".fatal")


def check_ctrl_c_in_a_restore(hosts):
    return at_each_step(hosts, "restore", Trial.press_ctrl_c)


def check_ctrl_c_in_a_move(hosts):
    return at_each_step(hosts, "move", Trial.press_ctrl_c)


def check_ctrl_c_in_an_undo(hosts):
    return at_each_step(hosts, "undo", Trial.press_ctrl_c)


def check_dead_node_in_a_restore(hosts):
    return at_each_step(hosts, "restore", Trial.cut_power)


def check_dead_node_in_a_move(hosts):
    return at_each_step(hosts, "move", Trial.cut_power)


def check_dead_node_in_an_undo(hosts):
    return at_each_step(hosts, "undo", Trial.cut_power)
