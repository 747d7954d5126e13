"""Retention, dumps and deploys lose no data without saying so. Needs three hosts."""

import json
import os
import pty
import re
import subprocess

from checks import eventually, same, says
from image_hosts import service


def set_up(hosts):
    hosts.shell_image = hosts.publish("data:1", "1").name


def up(hosts, project, mounts, options="", *, code=0, **keys):
    return hosts.type(f"up -f {compose_file(hosts, project, mounts, **keys)} {options}", code)


def compose_file(hosts, project, mounts, *, folder=None, name="app", tar=None):
    app = service(image=hosts.shell_image, volumes=mounts)
    if tar:
        app["x-longshore"] = {"point": {"path": "/data", "tar": tar}}
    volumes = {mount.split(":")[0]: {} for mount in mounts if mount[0].isalpha()}
    return write(
        hosts, f"{folder or project}/compose.yaml", json.dumps({"name": project, "services": {name: app}, "volumes": volumes})
    )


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


def on_terminal(hosts, line, answer, code=0):
    """What `longshore LINE` prints to standard error, if the user types `answer`."""
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    command = [hosts.longshore, "--data-dir", hosts.folder / "1", *line.split()]
    ended = subprocess.run(command, stdin=terminal, capture_output=True, text=True, timeout=120)
    os.close(keyboard)
    os.close(terminal)
    assert ended.returncode == code, f"`{line}` exited with {ended.returncode}:\n{ended.stderr}"
    return ended.stderr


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


def check_change_of_data_needs_consent_on_a_terminal(hosts):
    def state():
        return hosts.view("ls asks")["revision"], pinned(hosts, "asks"), files(hosts, "asks")

    def up_with(volume):
        return f"up -f {compose_file(hosts, 'asks', [f'{volume}:/data'])}"

    assert "[y/N]" not in on_terminal(hosts, up_with("old"), "n")
    shell(hosts, "asks", "echo many >/data/rows")
    point(hosts, "asks")
    before = state()
    says(on_terminal(hosts, up_with("new"), "n", code=1), "no longer uses the volume asks_old", "not confirmed")
    assert "[y/N]" not in on_terminal(hosts, up_with("new") + " --dry-run", "n")
    same(state(), before)
    same(on_terminal(hosts, up_with("new"), "y").count("no longer uses the volume asks_old"), 1)
    same(files(hosts, "asks"), {})

    before = state()
    says(on_terminal(hosts, "rollback asks", "n", code=1), "returns to older data", "not confirmed")
    same(state(), before)
    says(on_terminal(hosts, "rollback asks --yes", "n"), "returns to older data")
    same(files(hosts, "asks"), {"rows": "many"})
    says(on_terminal(hosts, up_with("new") + " --yes", "n"), "returns to older data")
    says("\n".join(hosts.view(up_with("old") + " --detach")["notes"]), "returns to older data")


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
    says(on_terminal(hosts, shorter, "n", code=1), "[y/N]", "not confirmed")
    same(hosts.view("project inspect keep")["schedule"], view["schedule"])
    says(hosts.type(shorter), "delete 1 of 1 recovery point")
    hosts.type("project set keep --no-points")


def check_file_is_fetched_by_the_name_that_the_listing_shows(hosts):
    up(hosts, "odd", ["data:/data"])
    shell(hosts, "odd", r'cd /data; echo latin >"$(printf "caf\351")"; echo lines >"$(printf "a\nb")"')
    shell(hosts, "odd", r'cd /data; touch "$(printf "twin\351")" "$(printf "twin\352")"')
    backup = point(hosts, "odd")
    says(hosts.type(f"point files {backup} data:/"), "odd_data:/caf\ufffd", "odd_data:/a b")

    same(hosts.command("point", "get", backup, "odd_data:/caf\ufffd").stdout, "latin\n")
    same(hosts.command("point", "get", backup, "odd_data:/a b").stdout, "lines\n")
    says(hosts.type(f"point get {backup} data:/twin\ufffd", code=1), "several files are listed as")


def check_dead_host_does_not_cut_off_the_backups(hosts):
    up(hosts, "without", ["data:/data"], "--on p1")
    shell(hosts, "without", "echo many >/data/rows")
    good = point(hosts, "without")
    hosts.lose(1)

    deployed = up(hosts, "without", ["data:/data"], "--move-without-data")
    says(deployed, "the volume without_data begins anew", "its data was on p1")
    same(pinned(hosts, "without"), [good])
    follow_hint(hosts, deployed)
    same(files(hosts, "without"), {"rows": "many"})
