"""A fleet loses all its hosts and its registry, and a thief has emptied its locked bucket. One command brings it back."""

import json
import re

from checks import eventually, same, says
from image_hosts import service


def query(hosts, statement):
    return hosts.run_in("shop", "db", "psql", "-U", "postgres", "-Atc", statement).split()


def notes(hosts):
    return query(hosts, "select note from notes order by note")


def write(hosts, note):
    query(hosts, f"create table if not exists notes (note text); insert into notes values ('{note}')")


def deploy_shop(hosts):
    (hosts.files / "app.conf").write_text("colour=blue")
    (hosts.files / "token").write_text("only-for-this-test")
    (hosts.files / "uploads").mkdir()
    hook = {"path": "/var/lib/postgresql/data", "user": "postgres", "tar": "pg_basebackup -D - -Ft -X fetch -c fast"}
    (outside := hosts.files / "outside").mkdir()
    absolute = {"type": "bind", "source": str(outside), "target": "/outside", "x-longshore": {"backup": True}}
    relative = {"type": "bind", "source": "./uploads", "target": "/uploads", "x-longshore": {"data": True}}
    services = {
        "db": service(
            image=hosts.app_image("postgres"),
            environment={"POSTGRES_PASSWORD": "only-for-this-test"},
            volumes=["rows:/var/lib/postgresql/data"],
            healthcheck={"test": "pg_isready -h 127.0.0.1", "interval": "1s", "retries": 120},
            **{"x-longshore": {"point": hook}},
        ),
        "files": service(image=hosts.publish("files:1", "1").name, volumes=[relative, absolute]),
        "web": service(
            build=hosts.build("web", hosts.publish("base:1", "base").name), secrets=["token"], volumes=["./app.conf:/app.conf:ro"]
        ),
    }
    file = {"name": "shop", "services": services, "volumes": {"rows": {}}, "secrets": {"token": {"file": "token"}}}
    (hosts.files / "shop.yaml").write_text(json.dumps(file))
    hosts.type(f"up -f {hosts.files}/shop.yaml --on p1")
    hosts.run_in("shop", "files", "sh", "-c", "echo picture >/uploads/a; echo old >/outside/b")
    hosts.built = list(hosts.versions("shop", "web").values())


def set_up(hosts):
    deploy_shop(hosts)
    hosts.up("gone", {"web": service(image=hosts.publish("gone:1", "1").name)})
    hosts.type("project set gone --drill 1d")
    write(hosts, "a")


def check_status_leads_to_a_proved_copy(hosts):
    says(hosts.type("status"), "no copy outside the fleet: shop", "longshore target add")
    hosts.key = hosts.add_target("vault", "--lock 30d")
    says(hosts.key.read_text(), "Recovery key: LSRK-", "lifecycle rule", "no TLS", "longshore project set shop --points")
    says(hosts.key.read_text(), hosts.type("target key").strip())
    says(hosts.type("target ls"), "longshore target copy shop")
    says(hosts.type("target copy shop", code=1), "longshore point create shop")
    hosts.type("project set shop --points every=1h,keep=24h --standby warm")
    eventually(lambda: hosts.copy_of("shop").get("proved_ago_ms") and hosts.copy_of("gone").get("proved_ago_ms"), 180)
    says(hosts.type("status"), "outside the fleet: 2 projects", "a restore of each was proved")
    same([hosts.copy_of("shop")["lacks"], hosts.copy_of("gone")["lacks"]], [None, None])
    says(hosts.type("audit ls"), "target/vault")


def check_single_files_come_from_a_point(hosts):
    hosts.type("point create shop")
    says(hosts.type("point files shop"), "shop_rows:/", "./uploads:/")
    says(hosts.type("point files shop rows:/"), "shop_rows:/backup_label")
    same(hosts.type("point get shop ./uploads:/a"), "picture\n")
    hosts.type(f"point get shop uploads:/ -o {hosts.files}/uploads.tar")
    same(hosts.run("tar", "-xOf", hosts.files / "uploads.tar", "uploads/a").stdout, "picture\n")
    same(hosts.type(f"point get shop {hosts.files}/outside:/b"), "old\n")
    says(hosts.type("point get shop rows:/nothing", code=1), "has no shop_rows:/nothing")


def check_move_takes_the_warm_volumes(hosts):
    if len(hosts.numbers) == 1:
        return "there is no other host"
    warm = hosts.docker(number := eventually(lambda: hosts.warm_standby("shop")), "volume", "ls", "--quiet").split()
    write(hosts, "b")
    hosts.type("project move shop")
    same(hosts.home("shop"), number)
    assert hosts.view("project inspect shop")["volumes"]["shop_rows"] in warm
    same(notes(hosts), ["a", "b"])


def check_rebuild_brings_back_what_the_last_copies_have(hosts):
    hosts.type("down gone")
    # The next snapshot is without `gone`, and from before `late`.
    hosts.until_snapshot()
    hosts.push(pushed := hosts.image("late:dev", "pushed"))
    hosts.up("late", {"web": service(image=pushed.name)})
    write(hosts, "c")
    hosts.point_and_copy("shop")
    eventually(lambda: hosts.copy_of("late").get("point"))
    expected = notes(hosts)
    write(hosts, "lost")
    (hosts.files / "outside/b").write_text("newer")
    hosts.lose_everything()
    for place, key in enumerate(hosts.keys("vault")):
        hosts.change_object("PUT", "vault", key, b"pay us")
        if place % 2:
            hosts.change_object("DELETE", "vault", key)
    hosts.change_object("PUT", "vault", "prod/ffffffffffffffff/marker", b"longshore target 9\n")

    words = f"{hosts.place('vault')} --key-file {hosts.key}"
    says(hosts.run(*hosts.rebuild_command(f"{words} --dry-run")).stdout, "shop", "late", "Nothing was changed")
    says(hosts.run(*hosts.rebuild_command(words), code=1).stderr, "may still run", "--confirmed-off")
    assert not (hosts.folder / "1").exists()
    ended = hosts.rebuild(f"{words} --confirmed-off")
    assert ended.returncode == 0, ended.stdout
    says(ended.stdout, "shop is back", "late is back", "gone was removed")
    same(notes(hosts), expected)
    same(hosts.run_in("shop", "files", "cat", "/uploads/a", "/outside/b"), "picture\nold\n")
    same((hosts.files / "outside/b").read_text(), "newer")
    same(hosts.run_in("shop", "web", "cat", "/run/secrets/token", "/app.conf"), "only-for-this-testcolour=blue")
    same((list(hosts.versions("shop", "web").values()), list(hosts.versions("late").values())), (hosts.built, ["pushed"]))
    says(hosts.type("secret ls"), "fleet-wide")
    same(hosts.versions("gone"), {})
    says(hosts.run(*hosts.rebuild_command(words)).stdout, "no rebuild is under way")


def check_new_fleet_protects_itself_and_keeps_the_old_copies(hosts):
    eventually(lambda: hosts.copy_of("shop").get("point") and hosts.copy_of("late").get("point"))
    [old] = re.findall(r"^(\w+) .* another fleet", hosts.type("target prune"), re.MULTILINE)
    says(hosts.type(f"target prune {old} --yes", code=1), "the only copies of gone", "--force")
    assert old not in hosts.type(f"target prune {old} --yes --force")
    expected = notes(hosts)
    write(hosts, "mistake")
    hosts.type("point restore shop --target vault")
    same(notes(hosts), expected)
