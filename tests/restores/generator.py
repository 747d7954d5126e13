"""Makes random projects and their steps. The seed of a fleet and the number of a sequence decide everything."""

import random
from dataclasses import dataclass

from blueprint import DISPOSABLE, READ_ONLY, SAVED, SHARED, VOLUMES, Blueprint, Mount, Service

from hosts import NUMBERS

SEQUENCES_OF_A_FLEET = 20
FIRST_PORT = 8000
KIB = 1 << 10
# Longer than the minute that a container has without `start_period`.
JOURNAL_S = 65
PATIENT_CHECK = {"interval": "60s", "start_period": "5m", "start_interval": "60s"}
MIRRORED_SHARE = 0.25
MIRRORS = ({"mirror": True}, {"mirror": True, "failover": {"wait": "20s"}}, {"mirror": True, "failover": "manual"})
# The methods of `Sequence`, with their weights.
STEPS = {
    "backup": 2,
    "update": 2,
    "restore": 3,
    "restore_from_target": 1,
    "restore_as": 2,
    "undo": 3,
    "move": 4,
    "drill": 3,
    "down_and_up": 1,
    "down_and_restore": 1,
    "lose_volumes": 2,
    "rename_folder": 1,
    "rename_service_and_volume": 1,
}


@dataclass(frozen=True)
class Disaster:
    """All projects that are deployed at its time go through it together."""

    # The host that loses power. None: all hosts are lost, and the fleet is rebuilt.
    victim: int | None


@dataclass(frozen=True)
class Script:
    seed: str
    blueprint: Blueprint
    first_host: int
    # The steps of each round in which the project exists. Disaster N follows round N.
    rounds: dict[int, list[str]]


def disasters(fleet_seed):
    chance = random.Random(fleet_seed)
    return chance.sample([Disaster(chance.choice(NUMBERS)), Disaster(None)], 2)


def script(fleet_seed, number):
    seed = f"{fleet_seed}:{number}"
    chance = random.Random(seed)
    blueprint = random_project(chance, number)
    planned = disasters(fleet_seed)
    first, last = sorted(chance.choices(range(len(planned) + 1), k=2))
    steps = chance.choices(list(STEPS), STEPS.values(), k=chance.randint(2, 4))

    # Large and slow projects are dear. Ten fleets with successive seeds have each of them once.
    if number == 0:
        EXTREMES[fleet_seed % len(EXTREMES)](blueprint)
        first, last = 0, len(planned)
        steps = ["restore", "move"]

    # A generator of its own, so that the line changes nothing else about a seed's project.
    mirroring = random.Random(f"{seed} mirrored")
    if mirroring.random() < MIRRORED_SHARE:
        blueprint.settings = mirroring.choice(MIRRORS)

    rounds = {it: [] for it in range(first, last + 1)}
    for step, place in zip(steps, sorted(chance.choices(list(rounds), k=len(steps))), strict=True):
        rounds[place].append(step)
    victims = [it.victim for it in planned[first:last] if it.victim]
    return Script(seed, blueprint, chance.choice(victims or NUMBERS), rounds)


def add_mount(blueprint, service, kind):
    source = f"m{sum(len(it.mounts) for it in blueprint.services)}"
    if kind == "image volume" and blueprint.mounts_of([kind]):
        kind = "anonymous volume"
    service.mounts.append(Mount(kind, "/declared" if kind == "image volume" else f"/{source}", source))
    return service.mounts[-1]


def random_project(chance, number):
    [count] = chance.choices([1, 2, 3, 4], [10, 6, 2, 1])
    services = [random_service(chance, f"app{it}") for it in range(count)]
    blueprint = Blueprint(f"shop{number}", services, FIRST_PORT + number if chance.random() < 0.6 else None)

    add_mount(blueprint, services[0], chance.choice(VOLUMES + SAVED))
    for kind in chance.choices(SAVED + 2 * SHARED + READ_ONLY + DISPOSABLE, k=chance.randint(1, 5)):
        add_mount(blueprint, chance.choice(services), kind)

    chain = chance.sample(services, count)
    for earlier, later in zip(chain, chain[1:], strict=False):
        if chance.random() < 0.8:
            later.after.append(earlier)
            later.check = later.check or PATIENT_CHECK
        if chance.random() < 0.2:
            later.mounts += earlier.mounts_of(["volume", "folder"])

    waiting = chance.choice(services)
    if chance.random() < 0.25:
        job = Service("migrate", waiting.mounts_of([*VOLUMES, "folder"]), list(waiting.after), is_job=True)
        waiting.after.append(job)
        services.append(job)
    elif chance.random() < 0.1:
        waiting.keys["pre_start"] = [{"command": ["/start", "job"]}]
    return blueprint


def random_service(chance, name):
    unchecked = Service(name)
    rarely_checked = Service(name, check={"interval": chance.choice(["30s", "60s", "5m", "1h"])})
    slow = Service(name, check=PATIENT_CHECK, start_s=chance.randint(1, 5))
    return chance.choice([unchecked, unchecked, rarely_checked, rarely_checked, slow])


# The limits are those of docs/reference/compose-file.md and docs/guides/backups.md.


def most_services(blueprint):
    blueprint.port = None
    while len(blueprint.services) < 100:
        blueprint.services.append(Service(f"app{len(blueprint.services)}"))
        add_mount(blueprint, blueprint.services[-1], "volume")


def fill_with(blueprint, kind):
    # The hint of `status` can add a read-only path to the backups.
    for _ in range(512 - len(blueprint.mounts_of([*SAVED, *SHARED, "read-only path"]))):
        add_mount(blueprint, blueprint.services[0], kind)


def most_volumes(blueprint):
    fill_with(blueprint, "volume")


def most_folders(blueprint):
    fill_with(blueprint, "folder")


def most_settings(blueprint):
    """With the other settings, they come to almost 512 KiB."""
    for name in ("large0", "large1"):
        blueprint.services.append(Service(name, variables={f"V{it:03}": "x" * (KIB - 8) for it in range(250)}))
        add_mount(blueprint, blueprint.services[-1], "volume")


def many_variables(blueprint):
    blueprint.services[0].variables = {f"V{it}": str(it) for it in range(2000)}
    blueprint.services[0].keys["labels"] = {f"label{it}": "x" for it in range(300)}


def largest_secret_and_state(blueprint):
    add_mount(blueprint, blueprint.services[0], "secret").content = "x" * 64 * KIB
    blueprint.state = {f"k{it:02}": "x" * (64 * KIB - 3) for it in range(16)}


def longest_name(blueprint):
    """The name of a volume is that of a folder, which has 255 bytes."""
    add_mount(blueprint, blueprint.services[0], "volume").source = "v" * (255 - len(f"{blueprint.name}_"))


def slow_journal(blueprint):
    blueprint.journal_s = JOURNAL_S
    for service in blueprint.services:
        service.check = {} if service.is_job else PATIENT_CHECK


def slow_chain(blueprint):
    """Each service starts within a minute, but the chain does not."""
    for number in range(3):
        after = blueprint.services[-1:]
        blueprint.services.append(Service(f"slow{number}", after=after, check=PATIENT_CHECK, start_s=21))
        add_mount(blueprint, blueprint.services[-1], "volume")


def every_mount(blueprint):
    for kind in SAVED + SHARED + READ_ONLY + DISPOSABLE:
        add_mount(blueprint, blueprint.services[0], kind)


EXTREMES = (
    every_mount,
    slow_journal,
    most_volumes,
    most_settings,
    slow_chain,
    most_folders,
    many_variables,
    largest_secret_and_state,
    longest_name,
    most_services,
)
