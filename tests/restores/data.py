"""Retention, dumps and deploys lose no data without saying so. Needs three hosts."""

import json
import os
import pty
import re
import shutil
import subprocess

from checks import eventually, same, says
from image_hosts import service


def set_up(hosts):
    hosts.shell_image = hosts.publish("data:1", "1").name


def up(hosts, project, mounts, options="", *, code=0, folder=None, name="app", tar=None):
    app = service(image=hosts.shell_image, volumes=mounts)
    if tar:
        app["x-longshore"] = {"point": {"path": "/data", "tar": tar}}
    volumes = {mount.split(":")[0]: {} for mount in mounts if mount[0].isalpha()}
    file = write(
        hosts, f"{folder or project}/compose.yaml", json.dumps({"name": project, "services": {name: app}, "volumes": volumes})
    )
    return hosts.type(f"up -f {file} {options}", code)


def write(hosts, path, text):
    file = hosts.files / path
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def shell(hosts, project, script):
    return hosts.run_in(project, "app", "sh", "-c", script).strip()


def files(hosts, project):
    """The text of each file below /data."""
    lines = shell(hosts, project, "cd /data; busybox grep -r . . || true").splitlines()
    return dict(line.removeprefix("./").split(":") for line in lines)


def point(hosts, project):
    return hosts.view(f"point create {project}")["id"]


def pinned(hosts, project):
    return [it["id"] for it in hosts.view(f"point ls {project}") if it["pinned"]]


def status(hosts, project):
    return "\n".join(gap["what"] for gap in hosts.view("status")["unprotected"] if gap["session"] == project)


def follow_hint(hosts, text):
    hosts.type(re.findall(r"`longshore (point restore .*?)`", text)[0])


def check_volume_that_begins_anew_pins_its_last_backup(hosts):
    mounts = ["data:/data", "unused:/unused"]
    up(hosts, "anew", mounts, "--on p2")
    shell(hosts, "anew", "echo many >/data/rows")
    good = point(hosts, "anew")
    hosts.type("down anew")
    assert "begins anew" not in up(hosts, "anew", mounts, "--dry-run")
    hosts.docker(2, "volume", "rm", "anew_data")
    says(up(hosts, "anew", mounts, "--dry-run"), "the volume anew_data begins anew")
    same(pinned(hosts, "anew"), [])

    says(up(hosts, "anew", mounts), "the volume anew_data begins anew", f"{good} is pinned")
    shell(hosts, "anew", "echo none >/data/rows")
    empty = point(hosts, "anew")
    hosts.type("project set anew --points every=10s,keep=10s")
    eventually(lambda: empty not in hosts.type("point ls anew -q").split())
    hosts.type("project set anew --no-points")
    says(status(hosts, "anew"), "anew_data began anew", good)
    follow_hint(hosts, hosts.type("point restore anew", code=1))
    same(files(hosts, "anew"), {"rows": "many"})
    point(hosts, "anew")
    hosts.type("point restore anew --dry-run")


def check_plain_container_pins_it_too(hosts):
    run = f"run --name plain --session plain --on p1 --network none -v plain:/data --restart-on-failure {hosts.shell_image}"
    hosts.type(run)
    hosts.docker(1, "exec", "plain", "sh", "-c", "echo many >/data/rows")
    good = point(hosts, "plain")
    hosts.type("rm --force plain")
    eventually(lambda: not hosts.docker(1, "ps", "--all", "--quiet", "--filter", "volume=plain"))
    hosts.docker(1, "volume", "rm", "plain")
    hosts.type(run)
    same(pinned(hosts, "plain"), [good])


def check_renamed_volume_and_service_are_named(hosts):
    up(hosts, "names", ["old:/data", "/anonymous"])
    shell(hosts, "names", "echo many >/data/rows; echo x >/anonymous/x")
    good = point(hosts, "names")
    says(up(hosts, "names", ["new:/data", "/anonymous"]), "no longer uses the volume names_old", "names_new is new")
    renamed = point(hosts, "names")
    says(hosts.type("point restore names", code=1), "names_old was replaced", good)

    says(hosts.type("rollback names"), "returns to older data", "names_old")
    point(hosts, "names")
    same(pinned(hosts, "names"), [renamed])
    says(up(hosts, "names", ["/anonymous"], "--dry-run", name="web"), "web begins without the data that app has")


def check_dump_without_the_database_is_no_backup(hosts):
    mounts = ["data:/data", "uploads:/up"]
    up(hosts, "dump", mounts)
    shell(
        hosts,
        "dump",
        "busybox seq 300000 >/data/app.db; busybox seq 900000 >/up/a; busybox mkdir /data/files /copy; echo x >/data/files/a",
    )
    for tar, why in [
        ("sqlite3 /data/app.db; busybox tar -C /copy -c .", "exited with code 127"),
        ("busybox tar -C /copy -c .", "it has no data"),
        ("busybox tar -c /data", 'it has "data", but'),
    ]:
        up(hosts, "dump", mounts, tar=tar)
        says(hosts.type("point create dump", code=1), why)

    up(hosts, "dump", mounts, tar="busybox tar -C /data -c app.db")
    says(hosts.type("point create dump"), 'leaves out "files" of /data')
    says(status(hosts, "dump"), 'leaves out "files"')
    up(hosts, "dump", mounts, tar="busybox tar -C /data -c .")
    good = point(hosts, "dump")
    assert "leaves out" not in status(hosts, "dump")

    shell(hosts, "dump", "echo fresh >/data/app.db")
    point(hosts, "dump")
    same(pinned(hosts, "dump"), [good])
    says(hosts.type("point restore dump --dry-run"), "warning: the volume dump_data shrank")


def check_schedule_keeps_what_is_left_out_and_asks_before_it_deletes(hosts):
    up(hosts, "keep", ["data:/data"])
    point(hosts, "keep")
    hosts.type("project set keep --points every=1h,keep=30d,daily=60 --consistency stop")
    says(hosts.type("project set keep --points every=30m"), "`keep` stays at 30d", "only 840")
    view = hosts.view("project set keep --points every=2h,hourly=48")
    same(view["schedule"], {"every_ms": 7_200_000, "keep_ms": 30 * 86_400_000, "consistency": "stop"})
    same(view["backup"]["retention"], {"hourly": 48, "daily": 60, "monthly": 0})

    eventually(lambda: hosts.view("point ls keep")[0]["age_ms"] > 10_000)
    shorter = "project set keep --points every=10s,keep=10s,hourly=0,daily=0"
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"n\n")
    command = [hosts.longshore, "--data-dir", hosts.folder / "1", *shorter.split()]
    says(subprocess.run(command, stdin=terminal, capture_output=True, text=True).stderr, "[y/N]", "not confirmed")
    same(hosts.view("project inspect keep")["schedule"], view["schedule"])
    says(hosts.type(shorter), "delete 1 of 1 recovery point")
    hosts.type("project set keep --no-points")


def check_data_follows_a_renamed_project_folder(hosts):
    mounts = ["./data:/data"]
    up(hosts, "folder", mounts)
    shell(hosts, "folder", "echo many >/data/rows")
    point(hosts, "folder")
    hosts.type("down folder")
    for old, new in [("folder", "while-down"), ("while-down", "while-up")]:
        (hosts.files / old).rename(hosts.files / new)
        says(up(hosts, "folder", mounts, "--take-over", folder=new), f"./data is used at {hosts.files / new}/data")
        same(files(hosts, "folder"), {"rows": "many"})
        assert not (hosts.files / old).exists()
    shutil.copytree(hosts.files / "while-up", hosts.files / "second")
    says(up(hosts, "folder", mounts, "--take-over", folder="second"), "./data here is not used")
    point(hosts, "folder")
    same(pinned(hosts, "folder"), [])


def check_changes_of_the_user_arrive_after_a_move_and_the_data_can_return(hosts):
    mounts = ["./data:/data"]
    page = write(hosts, "site/data/page", "1")
    film = write(hosts, "downloads/films/film", "long")
    up(hosts, "site", mounts)
    shell(hosts, "site", "echo old >/data/rows")
    hosts.type("project move site --to p2")
    shell(hosts, "site", "echo new >/data/rows")
    page.write_text("2")
    write(hosts, "site/data/inbox", "letter")
    film.parent.rename(page.with_name("films"))
    says(up(hosts, "site", mounts), "it gets 3 changed files")
    same(files(hosts, "site"), {"page": "2", "rows": "new", "inbox": "letter", "films/film": "long"})

    # A file that a container has consumed does not come again. One that both have changed is refused.
    shell(hosts, "site", "busybox rm /data/inbox")
    rows = write(hosts, "site/data/rows", "mine")
    says(up(hosts, "site", mounts, code=1), "both you and a container have changed rows")
    hosts.type(f"cp site-app:/data/rows {rows}")
    up(hosts, "site", mounts)
    rows.write_text("mine")
    says(up(hosts, "site", mounts, "--in-place", code=1), "project move site --to self")
    hosts.type("project move site --to self")
    page.write_text("3")
    says(up(hosts, "site", mounts), "with --in-place")
    shell(hosts, "site", "echo last >/data/log")
    expected = {"page": "3", "rows": "mine", "films/film": "long", "log": "last"}
    same(files(hosts, "site"), expected)

    says(up(hosts, "site", mounts, "--in-place"), "./data has data, in place")
    page.write_text("4")
    same(files(hosts, "site"), expected | {"page": "4"})
    [former] = hosts.files.glob("site/data.before-*")
    same((former / "inbox").read_text(), "letter")

    # What a restore has discarded is still in the folder, and must not count as the user's change.
    point(hosts, "site")
    shell(hosts, "site", "echo ruined >/data/rows")
    hosts.type("point restore site")
    hosts.run("chmod", "-R", "g+w", page.parent)
    page.write_text("5")
    up(hosts, "site", mounts)
    same(files(hosts, "site"), expected | {"page": "5"})
    hosts.run("cp", "-r", hosts.files / "site", hosts.files / "clone")
    says(up(hosts, "site", mounts, "--take-over", folder="clone"), "nothing of ./data is sent")
    write(hosts, "clone/data/page", "6")
    up(hosts, "site", mounts, folder="clone")
    same(files(hosts, "site"), expected | {"page": "6"})

    up(hosts, "neighbour", ["../clone/data:/data"])
    says(up(hosts, "site", mounts, "--in-place", folder="clone", code=1), "the project neighbour uses that folder")


def check_dead_host_cuts_off_neither_backups_nor_the_users_folder(hosts):
    up(hosts, "without", ["data:/data"], "--on p1")
    up(hosts, "dags", ["./data:/data"])
    for project in ("without", "dags"):
        shell(hosts, project, "echo many >/data/rows")
    good = point(hosts, "without")
    point(hosts, "dags")
    hosts.lose(1)

    hosts.fail_over("dags")
    write(hosts, "dags/data/dag", "new")
    up(hosts, "dags", ["./data:/data"])
    same(files(hosts, "dags"), {"rows": "many", "dag": "new"})

    deployed = up(hosts, "without", ["data:/data"], "--move-without-data")
    says(deployed, "the volume without_data begins anew", "its data was on p1")
    same(pinned(hosts, "without"), [good])
    follow_hint(hosts, deployed)
    same(files(hosts, "without"), {"rows": "many"})
