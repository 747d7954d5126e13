"""Data returns to Compose whole, and `down --volumes` deletes only the project's own. Needs three hosts, and Compose."""

import json
import os
import re
import shlex
import signal
import stat
import subprocess

from data import files, on_terminal, point, shell, write
from roles import DENIED, type_as

from checks import eventually, same, says
from hosts import SCRIPTS
from image_hosts import service

MOUNTS = ["rows:/data/named", "/data/anonymous", "./data:/data/folder", "./note:/data/note"]
PLACES = ["named/rows", "anonymous/rows", "folder/rows", "note"]


def set_up(hosts):
    hosts.shell_image = hosts.publish("data:1", "1").name


def project_with(hosts, name, mounts, volumes=None, folder=None, app="app", **keys):
    declared = {mount.split(":")[0]: {} for mount in mounts if mount[0].isalpha()} | (volumes or {})
    services = {app: service(image=hosts.shell_image, volumes=mounts, stop_grace_period="1s", **keys)}
    if "ports" in keys:
        del services[app]["network_mode"]
    return write(
        hosts, f"{folder or name}/compose.yaml", json.dumps({"name": name, "services": services, "volumes": declared})
    ).parent


def command_in(hosts, line):
    return ["env", f"DOCKER_HOST={hosts.engines[0]}", hosts.longshore, "--data-dir", hosts.folder / "1", *line.split()]


def type_in(hosts, folder, line, code=0):
    ended = hosts.run(*command_in(hosts, line), cwd=folder, code=code)
    return ended.stdout + ended.stderr


def compose(hosts, folder, *words):
    ended = hosts.run("env", f"DOCKER_HOST={hosts.engines[0]}", os.environ["LONGSHORE_TEST_COMPOSE"], *words, cwd=folder)
    assert "not created by Docker Compose" not in ended.stderr, ended.stderr
    return ended.stdout


def in_compose(hosts, folder, script):
    return compose(hosts, folder, "exec", "-T", "app", "sh", "-c", script).strip()


def adding(row, places=PLACES):
    return "; ".join(f"echo -n {row} >>/data/{place}" for place in places)


def rows_of_compose(hosts, folder, places=PLACES):
    compose(hosts, folder, "up", "--detach")
    return {in_compose(hosts, folder, f"cat /data/{place}") for place in places}


def volumes(hosts, number, word):
    return sorted(name for name in hosts.docker(number, "volume", "ls", "--quiet").split() if word in name)


def home_of(hosts, project):
    return hosts.view(f"ls {project}")["services"][0]["containers"][0]["node"]


def path_of(hosts, volume, number=1):
    return hosts.host_folder(number) / "data/volumes" / volume / "_data"


def add_unusual_files(folder):
    (folder / "owned").write_text("secret")
    os.chown(folder / "owned", 70, 71)
    os.chmod(folder / "owned", 0o4750)
    os.setxattr(folder / "owned", "user.kind", b"ledger")
    os.link(folder / "owned", folder / "same")
    os.symlink("/etc/passwd", folder / "link")
    os.mkfifo(folder / "pipe")
    os.chown(folder, 70, 70)


def expect_unusual_files(folder):
    owned = (folder / "owned").stat()
    same((owned.st_uid, owned.st_gid, stat.S_IMODE(owned.st_mode), owned.st_nlink), (70, 71, 0o4750, 2))
    same(os.getxattr(folder / "same", "user.kind"), b"ledger")
    same((os.readlink(folder / "link"), (folder / "pipe").is_fifo(), folder.stat().st_uid), ("/etc/passwd", True, 70))


def purge_package(hosts):
    """Runs the package's script on the first node's folder, in a mount namespace that hides this machine's own."""
    script = """mount -t tmpfs none /var/lib && mkdir /var/lib/longshore && mount --bind "$1" /var/lib/longshore &&
        mount -t tmpfs none /run && mount -t tmpfs none /etc && sh "$2" purge"""
    return hosts.run(
        "unshare", "--mount", "sh", "-c", script, "-", hosts.folder / "1", SCRIPTS.parent / "packaging/debian/postrm"
    ).stdout


def check_every_row_returns_to_compose_from_another_host(hosts):
    folder = project_with(hosts, "notes", MOUNTS, ports=["8080:80"])
    write(hosts, "notes/note", "")
    compose(hosts, folder, "up", "--detach")
    in_compose(hosts, folder, adding("a"))
    for place in (folder / "data", path_of(hosts, "notes_rows")):
        add_unusual_files(place)
    type_in(hosts, folder, "up --take-over")
    shell(hosts, "notes", adding("b"))
    backup = point(hosts, "notes")
    shell(hosts, "notes", adding("X"))
    hosts.type(f"point restore {backup}")
    shell(hosts, "notes", adding("c"))
    hosts.type("project move notes --to p2")
    shell(hosts, "notes", adding("d"))

    says(type_in(hosts, folder, "hand-back --dry-run"), "volume notes_rows, from p2")
    shell(hosts, "notes", adding("e"))
    says(type_in(hosts, folder, "hand-back"), "its former files are in notes_rows.before-", "docker compose up -d")
    says(type_in(hosts, folder, "hand-back"), "already")
    before = sorted((hosts.folder / "1/projects").rglob("*"))
    says(purge_package(hosts), "/var/lib/longshore stays")
    same(sorted((hosts.folder / "1/projects").rglob("*")), before)

    same(rows_of_compose(hosts, folder), {"abcde"})
    for place in (folder / "data", path_of(hosts, "notes_rows")):
        expect_unusual_files(place)
    [former], [former_volume] = folder.glob("data.before-*"), volumes(hosts, 1, "notes_rows.before-")
    same({(place / "rows").read_text() for place in (former, path_of(hosts, former_volume))}, {"abX"})
    assert "notes_rows" not in [it["name"] for it in hosts.view("project inspect notes")["retained"] if it["node"] == "p1"]

    for option in ("--dry-run", "--force", "--force --on p2"):
        says(type_in(hosts, folder, f"restore {option}", 1), "Compose runs notes on p1", "`longshore up --take-over`")

    # The fleet must not prefer its own copies to what Compose has written since.
    in_compose(hosts, folder, adding("f"))
    type_in(hosts, folder, "up --take-over")
    same({shell(hosts, "notes", f"cat /data/{place}") for place in PLACES}, {"abcdef"})
    hosts.type("down notes")


def check_down_names_the_data_and_a_backup_after_it_has_the_last_writes(hosts):
    folder = project_with(hosts, "diary", MOUNTS)
    write(hosts, "diary/note", "")
    type_in(hosts, folder, "up")
    shell(hosts, "diary", adding("a"))
    hosts.type(f"point restore {point(hosts, 'diary')}")
    shell(hosts, "diary", adding("b"))

    said = type_in(hosts, folder, "down")
    says(said, "longshore hand-back")
    same((path_of(hosts, re.findall(r"diary_rows on p1 \(as (\S+)\)", said)[0]) / "rows").read_text(), "ab")
    with open(re.findall(r"\./data on p1 \(at (\S+)\)", said)[0] + "/rows") as rows:
        same(rows.read(), "ab")
    last = point(hosts, "diary")
    same(hosts.view("project inspect diary")["newest"]["id"], last)
    hosts.type("point restore diary")
    same({shell(hosts, "diary", f"cat /data/{place}") for place in PLACES}, {"ab"})

    shell(hosts, "diary", adding("c"))
    type_in(hosts, folder, "down")
    type_in(hosts, folder, "hand-back")
    says(type_in(hosts, folder, "down --volumes"), "diary_rows on p1; it was handed back")
    same(volumes(hosts, 1, "diary_rows.g"), [])
    same(rows_of_compose(hosts, folder), {"abc"})
    compose(hosts, folder, "down")


def check_take_over_does_not_choose_between_two_states_of_the_data(hosts):
    places = ["folder/rows", "named/rows"]
    for name, switch in {"forked": "restore", "strayed": "project move strayed --to p2"}.items():
        folder = project_with(hosts, name, ["./data:/data/folder", "rows:/data/named"])
        compose(hosts, folder, "up", "--detach")
        type_in(hosts, folder, "up --take-over")
        shell(hosts, name, adding("a", places))
        point(hosts, name)
        type_in(hosts, folder, switch)
        shell(hosts, name, adding("X", places))
        type_in(hosts, folder, "down")
        compose(hosts, folder, "up", "--detach")
        in_compose(hosts, folder, adding("b", places))

        deletion = f"down --volumes --yes -p {name}"
        says(type_in(hosts, folder, "up --take-over", 1), "other data", "./data", f"{name}_rows", f"`longshore {deletion}`")
        type_in(hosts, folder, deletion)
        type_in(hosts, folder, "up --take-over")
        same(files(hosts, name), dict.fromkeys(places, "ab"))
        hosts.type(f"down {name}")


def check_newer_files_are_refused_before_anything_stops(hosts):
    folder = project_with(hosts, "newer", ["./data:/data/folder", "rows:/data/named"])
    places = ["folder/rows", "named/rows"]
    type_in(hosts, folder, "up")
    shell(hosts, "newer", adding("a", places))
    hosts.type(f"point restore {point(hosts, 'newer')}")
    shell(hosts, "newer", adding("b", places))
    mine = write(hosts, "newer/data/rows", "mine")
    says(type_in(hosts, folder, "hand-back", 1), 'newer files, which the project lacks: "rows"', "--force")
    (path_of(hosts, "newer_rows") / "late").write_text("mine")
    says(type_in(hosts, folder, "hand-back", 1), "the volume newer_rows has newer files", '"late"', "data has newer files")
    same((mine.read_text(), files(hosts, "newer")), ("mine", dict.fromkeys(places, "ab")))

    type_in(hosts, folder, "hand-back --force")
    same([it.read_text() for it in (mine, *folder.glob("data.before-*/rows"))], ["ab", "mine"])


def check_lost_read_only_file_is_fetched_before_anything_stops(hosts):
    folder = project_with(hosts, "lost", ["rows:/data", "./my site.conf:/site.conf:ro"])
    settings = write(hosts, "lost/my site.conf", "listen 80")
    type_in(hosts, folder, "up")
    settings.unlink()

    says(type_in(hosts, folder, "hand-back --force --dry-run"), "warning: ", "my site.conf is missing")
    refusal = type_in(hosts, folder, "hand-back", 1)
    says(refusal, "my site.conf is missing, and app mounts it", "--force")
    [fetch] = re.findall(r"`longshore (cp .*)`", refusal)
    hosts.run(*command_in(hosts, ""), *shlex.split(fetch))

    type_in(hosts, folder, "hand-back")
    compose(hosts, folder, "up", "--detach")
    same(in_compose(hosts, folder, "cat /site.conf"), "listen 80")
    compose(hosts, folder, "down")

    (folder / "compose.yaml").unlink()
    says(type_in(hosts, folder, "hand-back", 2), "run the command in the project's folder")


def check_project_folder_and_mount_point_get_their_files_and_a_full_disk_is_refused(hosts):
    folder = project_with(hosts, "whole", [".:/data/app", "../disk:/data/disk"])
    places = ["app/rows", "disk/rows"]
    (disk := hosts.files / "disk").mkdir()
    # The node sees only the mounts from before its start.
    hosts.run("mount", "-t", "tmpfs", "-o", "size=200m", "none", disk)
    try:
        hosts.stop_node(1)
        hosts.start_node(1, "run")
        hosts.until_all_are_alive()
        type_in(hosts, folder, "up --on p1")
        shell(hosts, "whole", adding("a", places))
        hosts.type(f"point restore {point(hosts, 'whole')}")
        shell(hosts, "whole", adding("b", places) + "; busybox head -c 150m /dev/zero >/data/disk/film")
        says(type_in(hosts, folder, "hand-back", 1), f"would replace {disk}, but that is outside", f"--allow '{disk}'")
        says(type_in(hosts, folder, "hand-back --allow ../disk", 1), "are free")
        shell(hosts, "whole", "busybox rm /data/disk/film")

        inode = folder.stat().st_ino
        says(type_in(hosts, folder, f"hand-back --allow {disk}"), f"folder ../disk at {disk}")
        same((rows_of_compose(hosts, folder, places), folder.stat().st_ino), ({"ab"}, inode))
        former = [*hosts.files.glob("whole.before-*/rows"), *disk.glob(".longshore-aside.before-*/rows")]
        same([it.read_text() for it in former], ["a", "a"])
        compose(hosts, folder, "down")
    finally:
        hosts.run("umount", "--lazy", disk)


def check_interrupted_command_is_repeated(hosts):
    folder = project_with(hosts, "broken", ["./data:/data/folder", "rows:/data/named"])
    places = ["folder/rows", "named/rows"]
    type_in(hosts, folder, "up")
    shell(hosts, "broken", adding("a", places))
    hosts.type(f"point restore {point(hosts, 'broken')}")
    shell(
        hosts, "broken", adding("b", places) + "; for at in folder named; do busybox head -c 300m /dev/zero >/data/$at/film; done"
    )
    # A fast machine copies the film between two lines of progress.
    shell(hosts, "broken", "cd /data/named && busybox seq 20000 | busybox xargs busybox touch")
    for doing, ends_the_node in [("copying volume", True), ("copying folder", False)]:
        with subprocess.Popen(
            command_in(hosts, "hand-back"), cwd=folder, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as running:
            assert any(doing in line for line in running.stderr), f"it has ended without {doing!r}"
            running.send_signal(signal.SIGKILL)
        if ends_the_node:
            hosts.nodes[1].kill()
            hosts.nodes[1].wait()
            hosts.start_node(1, "run")
            hosts.until_all_are_alive()
    type_in(hosts, folder, "hand-back")
    same(rows_of_compose(hosts, folder, places), {"ab"})
    same(in_compose(hosts, folder, "cat /data/*/film | busybox wc -c"), str(600 << 20))
    same((volumes(hosts, 1, "broken_rows.hand-back"), list(folder.glob("*incomplete"))), ([], []))
    compose(hosts, folder, "down", "--volumes")


def check_all_generations_are_deleted_and_nothing_else(hosts):
    for number in (1, 2):
        hosts.docker(number, "volume", "create", "shop_rows_of_a_user")
    hosts.docker(1, "volume", "create", "lent")
    folder = project_with(hosts, "shop", [*MOUNTS[:3], "lent:/lent"], {"lent": {"external": True}})
    type_in(hosts, folder, "up")
    shell(hosts, "shop", adding("a", PLACES[:3]) + "; echo mine >/lent/rows")
    hosts.type(f"point restore {point(hosts, 'shop')}")
    hosts.type("project move shop --to p2")
    shell(hosts, "shop", "echo later >/lent/rows")

    says(on_terminal(hosts, "down shop -v", "n", code=1), "to be deleted: volume shop_rows on p2", "replaced data on p1")
    same(shell(hosts, "shop", "cat /data/named/rows"), "a")
    said = type_in(hosts, folder, "down -v --yes")
    says(said, "deleted: folder ./data on p2", "stays: volume lent on p2 (as lent.g", "session rm shop --force")
    same([volumes(hosts, number, "shop") for number in (1, 2)], [["shop_rows_of_a_user"]] * 2)
    same([list((hosts.folder / f"{number}/projects/shop/data").glob("*")) for number in (1, 2)], [[], []])
    same([(folder / "data/rows").read_text(), (path_of(hosts, "lent") / "rows").read_text()], ["a", "mine\n"])
    eventually(lambda: "change delete in" in hosts.type("audit ls --session shop"))

    assert "begins anew" not in type_in(hosts, folder, "up")
    same([shell(hosts, "shop", f"busybox cat {it} || true") for it in ("/data/named/rows", "/lent/rows")], ["", "later"])
    # The backups of the deleted data are none of the new project.
    same(hosts.view("project inspect shop")["newest"], None)
    says(hosts.attempt_on(1, "health").stdout, "shop", "only one copy")
    [event] = hosts.view(f"what-if dies {home_of(hosts, 'shop')}")["forecasts"]
    [forecast] = [it for it in event["projects"] if it["name"] == "shop"]
    assert forecast["loses_all"], forecast
    says(type_in(hosts, folder, "project failover shop --dry-run", 1), "no backup since `down --volumes`", "--point pt-")
    hosts.type("project set shop --points every=10s,keep=10s")
    first = point(hosts, "shop")
    # The schedule must not expire the last backup of the deleted data along with this one.
    eventually(lambda: first not in hosts.type("point ls shop -q"))
    [line] = re.findall(r"`longshore (.*)` brings back the deleted data", type_in(hosts, folder, "restore --dry-run"))
    hosts.type(line)
    same(shell(hosts, "shop", "cat /data/named/rows"), "a")
    hosts.type("down shop")


def check_line_of_compose_deletes_no_folder(hosts):
    folder = project_with(hosts, "mixed", MOUNTS[:3])
    type_in(hosts, folder, "up --on p2")
    shell(hosts, "mixed", adding("a", PLACES[:3]))
    hosts.type(f"point restore {point(hosts, 'mixed')}")
    shell(hosts, "mixed", adding("b", PLACES[:3]))
    for line in ("compose down -v", "down -v"):
        says(type_in(hosts, folder, line), "stays: folder ./data on p2", "`longshore down --volumes --yes -p mixed`")
        same(volumes(hosts, 2, "mixed"), [])
        type_in(hosts, folder, "up")
        same(files(hosts, "mixed"), {"folder/rows": "ab"})
    type_in(hosts, folder, "down --volumes --yes -p mixed")
    same(list((hosts.folder / "2/projects/mixed/data").glob("*")), [])
    assert "mixed" not in hosts.type("ls -q").split()


def check_hand_back_replaces_nothing_of_others(hosts):
    named = {"rows": {"name": "common"}}
    resident = project_with(hosts, "resident", ["rows:/data"], named)
    type_in(hosts, resident, "up --on p1")
    shell(hosts, "resident", "echo mine >/data/rows")
    type_in(hosts, resident, "down")
    guest = project_with(hosts, "guest", ["rows:/data"], named)
    type_in(hosts, guest, "up --on p2")
    says(type_in(hosts, guest, "hand-back --force", 1), "has the data of the project resident")
    same((path_of(hosts, "common") / "rows").read_text(), "mine\n")

    # The record names paths that the compose file of the admin does not have.
    deployed = project_with(hosts, "stray", ["./hooks:/data"])
    type_in(hosts, deployed, "up --on p2")
    shell(hosts, "stray", "echo theirs >/data/rows")
    own = project_with(hosts, "stray", ["./data:/data"], folder="checkout")
    says(type_in(hosts, own, "hand-back -p stray --force", 1), "the compose file here does not mount that")
    assert not (own / "hooks").exists()

    home = project_with(hosts, "home", ["~/kept:/data"])
    write(hosts, "user/kept/rows", "old")
    hosts.run("env", f"HOME={hosts.files}/user", *command_in(hosts, "up --on p1"), cwd=home)
    shell(hosts, "home", "echo new >/data/rows")
    hosts.type(f"point restore {point(hosts, 'home')}")
    refused = hosts.run("env", f"HOME={hosts.files}/root", "SUDO_USER=user", *command_in(hosts, "hand-back"), cwd=home, code=1)
    says(refused.stderr, f"would replace {hosts.files}/root/kept", 'sudo HOME="$HOME"')
    for project in ("guest", "stray", "home"):
        hosts.type(f"down {project}")


def check_volumes_that_others_use_or_have_taken_stay(hosts):
    names = ("both", "busy", "taken", "remade", "own")
    folder = project_with(hosts, "first", [f"{it}:/{it}" for it in names], {it: {"name": f"our-{it}"} for it in names})
    other = project_with(hosts, "second", ["both:/both"], {"both": {"name": "our-both"}})
    type_in(hosts, folder, "up --on p1")
    type_in(hosts, folder, "down")
    type_in(hosts, other, "up --on p1")
    type_in(hosts, other, "down")
    hosts.docker(1, "create", "--name", "stranger", "--network", "none", "--volume", "our-busy:/data", hosts.shell_image)
    hosts.docker(1, "volume", "rm", "our-taken", "our-remade")
    hosts.docker(1, "volume", "create", "our-taken", "--label", "com.docker.compose.project=third")
    hosts.docker(1, "volume", "create", "our-remade")

    said = type_in(hosts, folder, "down -v")
    says(said, "the project second uses it", "the container stranger uses it", "created for third", "not created for first")
    same(volumes(hosts, 1, "our-"), ["our-both", "our-busy", "our-remade", "our-taken"])


def check_only_the_project_that_is_meant_is_deleted(hosts):
    folder = project_with(hosts, "db", ["rows:/data"])
    type_in(hosts, folder, "up --on p1")
    type_in(hosts, folder, "down")
    namesake = project_with(hosts, "db", ["rows:/data"], folder="namesake")
    says(type_in(hosts, namesake, "down -v", 1), "was deployed from")
    says(type_in(hosts, namesake, "hand-back", 1), "was deployed from")
    with_service = project_with(hosts, "site", ["rows:/data"], app="db")
    type_in(hosts, with_service, "up --on p1")
    says(type_in(hosts, with_service, "down -v db", 2), "db is a service")

    hosts.type("access role set deleter --permission read --permission stop --permission restore")
    for user, role in {"rita": "deleter --session team-*", "dora": "deployer", "dirk": "deleter --session db"}.items():
        hosts.type(f"access user add {user} --role {role}")
        hosts.type(f"access token create {user} --out {hosts.files / user}")
    for user in ("rita", "dora"):
        type_as(hosts, user, "down -v db", DENIED)
    type_as(hosts, "dirk", f"hand-back -f {folder}/compose.yaml", DENIED)
    same(volumes(hosts, 1, "db_rows"), ["db_rows"])
    type_as(hosts, "dirk", "down -v db")
    same([volumes(hosts, 1, "db_rows"), volumes(hosts, 1, "site_rows")], [[], ["site_rows"]])


def check_host_that_returns_spares_a_newer_project_of_the_same_name(hosts):
    folder = project_with(hosts, "again", ["rows:/data"])
    stuck = project_with(hosts, "stuck", ["rows:/data"])
    for it in (folder, stuck):
        type_in(hosts, it, "up --on p3")
    type_in(hosts, stuck, "down")
    shell(hosts, "again", "echo old >/data/rows")
    hosts.type("project move again --to p1")
    # A node that is only frozen owes no grace after its start, and deletes expired volumes at once.
    hosts.nodes[3].send_signal(signal.SIGSTOP)
    try:
        eventually(lambda: (hosts.view("status") or {}).get("nodes_alive") == 2)
        says(type_in(hosts, stuck, "hand-back --dry-run", 1), "its data is on p3, which does not respond", "bring p3 back")
        says(type_in(hosts, stuck, "down -v", 1), "p3 has the data of stuck", "nothing was deleted")
        says(type_in(hosts, folder, "down -v"), "p3 does not respond, and deletes it when it is back")
    finally:
        hosts.nodes[3].send_signal(signal.SIGCONT)
    hosts.until_all_are_alive()
    eventually(lambda: hosts.attempt(*command_in(hosts, "up --on p3"), cwd=folder).returncode == 0)
    same(files(hosts, "again"), {})
    shell(hosts, "again", "echo new >/data/rows")
    type_in(hosts, folder, "down")
    eventually(lambda: not hosts.view("project inspect again")["retained"])
    type_in(hosts, folder, "up")
    same((files(hosts, "again"), volumes(hosts, 3, "stuck")), ({"rows": "new"}, ["stuck_rows"]))


def check_wrong_words_and_a_silent_host_are_named(hosts):
    folder = project_with(hosts, "typed", ["rows:/data"])
    says(type_in(hosts, folder, "backup", 1), "typed is not deployed", "`longshore up -d`")
    type_in(hosts, folder, "up --on p3")
    says(type_in(hosts, folder, "backup app", 1), "app is a service", "`longshore backup typed`")
    says(type_in(hosts, folder, "backup ls", 1), "`longshore point ls`")
    says(type_in(hosts, folder, "restore latest", 1), "`longshore restore typed`")
    says(type_in(hosts, folder, "logs app wbe", 1), 'typed has no service "wbe"')

    backup = point(hosts, "typed")
    hosts.nodes[3].send_signal(signal.SIGSTOP)
    try:
        eventually(lambda: (hosts.view("status") or {}).get("nodes_alive") == 2)
        says(type_in(hosts, folder, "logs app", 1), "the service app of typed", "p3 did not answer")
        failover = f"`longshore project failover typed --point {backup} --confirmed-off`"
        says(type_in(hosts, folder, "hand-back --dry-run", 1), failover)
    finally:
        hosts.nodes[3].send_signal(signal.SIGCONT)
    hosts.until_all_are_alive()


def check_leave_warns_of_data_that_compose_would_not_find(hosts):
    folder = project_with(hosts, "left", ["rows:/data"])
    type_in(hosts, folder, "up --on p1")
    hosts.type(f"point restore {point(hosts, 'left')}")
    type_in(hosts, folder, "down")
    says(on_terminal(hosts, "leave", "n", code=1), "Compose would not find the data of left")
