"""Random projects go through random sequences of commands, and share a power cut and a rebuild. Needs three hosts.

- What `status` has called protected returns with every marker.
- No acknowledged write is gone, unless the command has named that loss before its first step.
- A mirrored project is mirrored again after each step, and its failover loses no synced write.
- A drill or a copy changes no byte of production.

LONGSHORE_SEQUENCES=7 runs all sequences of the seed 7, and LONGSHORE_SEQUENCES=7:3,5 two of them.
"""

import os
import sys
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import generator
from blueprint import publish_images
from sequence import Sequence

from checks import eventually

# Those of `scripts/test all`: small projects with a move, restores, an undo, drills and failovers.
USUAL = "2:7,12,19"
AT_ONCE = 6
# Each image of a mirrored project reserves 2.3 GiB, which costs nothing on a sparse disk.
DISK_GIB = 256 if "LONGSHORE_SEQUENCES" in os.environ else 0


def is_completed_job(container):
    """A host that returns removes its old containers. One that has done its work without data was not replaced."""
    has_completed = container["Status"].startswith("Exited (0)") and container["Names"][0].endswith("-migrate")
    return has_completed and not any(mount["RW"] for mount in container["Mounts"])


class Run:
    def __init__(self, hosts, scripts):
        self.hosts = hosts
        self.key = hosts.add_target("vault")
        self.sequences = [Sequence(hosts, script) for script in scripts]
        self.failed = []

    def present_in(self, *rounds):
        return [it for it in self.sequences if it not in self.failed and set(rounds) <= it.script.rounds.keys()]

    def each(self, sequences, action):
        """A sequence that fails ends there, and the others go on."""

        def guarded(sequence):
            try:
                action(sequence)
            except Exception:
                self.report(sequence)
                sequence.attempt(f"down {sequence.name}")

        with ThreadPoolExecutor(AT_ONCE) as pool:
            list(pool.map(guarded, [it for it in sequences if it not in self.failed]))

    def report(self, sequence):
        self.failed.append(sequence)
        seed = sequence.script.seed
        lines = [f"sequence {seed} has FAILED, in {sequence.folder}:", *sequence.transcript, traceback.format_exc()]
        print("\n".join([*lines, f"repeat it with: LONGSHORE_SEQUENCES={seed} python3 {' '.join(sys.argv)}\n"]), flush=True)

    def play_round(self, number):
        def play(sequence):
            rounds = sequence.script.rounds
            if number == min(rounds):
                sequence.step("begin")
            for step in rounds[number]:
                sequence.step(step)
            if number == max(rounds):
                sequence.down()

        self.each(self.present_in(number), play)

    def cut_power(self, sequences, victim):
        self.hosts.lose(victim)
        self.each(
            sequences,
            lambda it: it.step("take_over" if it.blueprint.is_mirrored else "failover") if it.home == victim else it.verify(),
        )
        self.hosts.power_on(victim)
        self.hosts.until_all_are_alive()
        eventually(lambda: all(map(is_completed_job, self.hosts.ask_engine(victim, "/containers/json?all=1"))), 180)
        self.each(sequences, Sequence.verify)

    def rebuild(self, sequences):
        self.hosts.until_snapshot()
        self.hosts.lose_everything()
        ended = self.hosts.rebuild(f"{self.hosts.place('vault')} --key-file {self.key} --confirmed-off")
        self.each(sequences, lambda it: it.step("rebuild", ended.stdout))
        assert ended.returncode == 0 or self.failed, ended.stdout
        self.hosts.set_registry(is_up=True)

    def strike(self, disaster, sequences):
        self.each(sequences, lambda it: it.prepare_for(disaster))
        if disaster.victim:
            self.cut_power(sequences, disaster.victim)
        else:
            self.rebuild(sequences)


def check_random_sequences(hosts):
    seed, _, chosen = os.environ.get("LONGSHORE_SEQUENCES", USUAL).partition(":")
    numbers = chosen.split(",") if chosen else range(generator.SEQUENCES_OF_A_FLEET)
    publish_images(hosts)
    run = Run(hosts, [generator.script(int(seed), int(number)) for number in numbers])

    for number, disaster in enumerate([*generator.disasters(int(seed)), None]):
        print(f"{time.strftime('%T')} seed {seed}: round {number}", flush=True)
        run.play_round(number)
        if struck := run.present_in(number, number + 1):
            print(f"{time.strftime('%T')} seed {seed}: {disaster} for {len(struck)} projects", flush=True)
            run.strike(disaster, struck)

    steps = Counter(step for sequence in run.sequences for step in sequence.done)
    summary = f"{len(numbers) - len(run.failed)} of {len(numbers)} sequences of seed {seed} have passed: {dict(steps)}"
    assert not run.failed, summary
    return summary
