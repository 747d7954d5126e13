"""A project with data outlives its registry and `docker image prune -a`, on one, two or three hosts.

It has an image of each origin. On three hosts it has PostgreSQL too.
"""

from checks import eventually, same, says
from hosts import SCRIPTS
from image_hosts import service

ORIGINS = ("built", "found", "pulled", "pushed")


def has_database(hosts):
    return len(hosts.numbers) == 3


def query(hosts, statement):
    [container] = hosts.running(home := hosts.home("shop"), "shop", "db")
    return hosts.docker(home, "exec", container, "psql", "-U", "postgres", "-Atc", statement).split()


def write(hosts, note):
    hosts.type(f"exec shop pulled busybox touch /data/{note}")
    if has_database(hosts):
        query(hosts, f"create table if not exists notes (note text); insert into notes values ('{note}')")


def has_notes(hosts, *notes):
    same(hosts.type("exec shop pulled busybox ls /data").split(), list(notes))
    if has_database(hosts):
        same(query(hosts, "select note from notes order by note"), list(notes))


def versions(hosts):
    return {origin: list(hosts.versions("shop", origin).values()) for origin in ORIGINS}


def deploy(hosts, version, more):
    pulled = hosts.publish("pulled:latest", version)
    hosts.push(pushed := hosts.image("pushed:dev", version))
    hosts.load(1, found := hosts.image("found:dev", version))
    services = {
        "pulled": service(image=pulled.name),
        "pushed": service(image=pushed.name),
        "found": service(image=found.name, pull_policy="never"),
        "built": service(build=hosts.build("shop", hosts.publish(f"base:{version}", "base").name)),
    }
    # A point has only the services with data.
    services = {name: it | {"volumes": ["data:/data"]} for name, it in services.items()}
    hosts.up("shop", services | more, "--on p1")
    hosts.images[version], hosts.deployed[version] = [pulled, pushed, found], versions(hosts)
    same([hosts.deployed[version][origin] for origin in ORIGINS[1:]], [[version]] * 3)


def set_up(hosts):
    hosts.images, hosts.deployed, more = {}, {}, {}
    if has_database(hosts):
        more["db"] = service(
            image=hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "postgres").stdout.strip(),
            environment={"POSTGRES_PASSWORD": "only-for-this-test"},
            volumes=["rows:/var/lib/postgresql/data"],
            healthcheck={"test": "pg_isready -h 127.0.0.1", "interval": "2s", "retries": 60},
        )
    for version in "12":
        deploy(hosts, version, more)
    same({it["origin"] for it in hosts.records("")}, set(ORIGINS))
    same(set(hosts.served("/blobs/")), {1})
    hosts.set_registry(is_up=False)
    write(hosts, "a")


def check_holders_of_a_point_load_its_images(hosts):
    hosts.type("point create shop")
    for number in hosts.numbers:
        eventually(lambda number=number: all(hosts.has(number, image) for image in hosts.images["2"]))


def check_project_leaves_its_host(hosts):
    if len(hosts.numbers) == 1:
        return "there is no other"
    hosts.prune()
    if len(hosts.numbers) == 2:
        # One of two hosts is no majority.
        hosts.type("project move shop --to p2")
    else:
        hosts.lose(1)
        hosts.fail_over("shop")
    assert hosts.home("shop") != 1
    same(versions(hosts), hosts.deployed["2"])
    has_notes(hosts, "a")
    write(hosts, "b")
    # The engine has loaded these images, so it does not know their digests.
    hosts.type("point create shop")


def check_rollback_brings_the_same_images_back(hosts):
    hosts.prune()
    assert not any(hosts.has(hosts.home("shop"), image) for image in hosts.images["1"])
    hosts.type("rollback shop")
    same(versions(hosts), hosts.deployed["1"])


def check_restore_brings_the_images_of_its_point_back(hosts):
    write(hosts, "c")
    hosts.prune()
    hosts.type("point restore shop --force")
    same(versions(hosts), hosts.deployed["2"])
    has_notes(hosts, *("a" if len(hosts.numbers) == 1 else "ab"))
    says(hosts.type("ls shop"), "pulled:latest")
