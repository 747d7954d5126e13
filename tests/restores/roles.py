"""A role that is limited to some projects restores those, and gains nothing through a copy. One host is enough."""

import json
import re

from checks import same, says
from image_hosts import service

DENIED = 3
PERMISSIONS = ["read", "pull", "run", "stop", "restore"]


def type_as(hosts, user, line, code=0):
    token = f"LONGSHORE_TOKEN_FILE={hosts.files / user}"
    ended = hosts.run("env", token, hosts.longshore, "--data-dir", hosts.folder / "1", *line.split(), code=code)
    return ended.stdout + ended.stderr


def deploy(hosts, user, project, version="1", *, db=None, web=None, volumes=None):
    """A service with data and one without. `db` and `web` have further keys for them."""
    common = service(image=hosts.image_name, environment={"VERSION": version}, stop_grace_period="1s")
    services = {"db": common | {"volumes": ["data:/data"]} | (db or {}), "web": common | (web or {})}
    file = hosts.files / f"{project}.yaml"
    file.write_text(json.dumps({"name": project, "services": services, "volumes": {"data": {}} | (volumes or {})}))
    type_as(hosts, user, f"up -f {file}")


def write(hosts, project, text):
    hosts.run_in(project, "db", "sh", "-c", f"echo {text} >/data/note")


def note(hosts, project):
    return hosts.run_in(project, "db", "cat", "/data/note").strip()


def version(hosts, project):
    return hosts.run_in(project, "web", "sh", "-c", "echo $VERSION").strip()


def take_point(hosts, user, words):
    return re.findall(r"pt-[\d-]+", type_as(hosts, user, f"point create {words}"))[0]


def back_up(hosts, user, project, text):
    write(hosts, project, text)
    return take_point(hosts, user, project)


def everything(hosts):
    """What a refused command must leave as it is."""
    sessions = {it["name"]: ([job["id"] for job in it["jobs"]], it["points"]) for it in hosts.view("session ls")}
    containers = {it["Id"] for it in hosts.ask_engine(1, "/containers/json?all=1")}
    return sessions, containers, {it["Name"] for it in hosts.ask_engine(1, "/volumes")["Volumes"]}


def refused(hosts, user, line, *reasons):
    before = everything(hosts)
    says(type_as(hosts, user, line, DENIED), *reasons)
    same(everything(hosts), before)


def set_up(hosts):
    hosts.image_name = hosts.publish("app:1", "1").name
    hosts.type("access role set restorer " + " ".join(f"--permission {it}" for it in PERMISSIONS))
    for user, role in {"boss": "admin", "rita": "restorer --session team-*", "otto": "operator --session team-*"}.items():
        hosts.type(f"access user add {user} --role {role}")
        hosts.type(f"access token create {user} --out {hosts.files / user}")

    deploy(hosts, "boss", "payroll")
    hosts.foreign_point = back_up(hosts, "boss", "payroll", "salaries")
    hosts.type(f"point restore {hosts.foreign_point}")
    deploy(hosts, "rita", "team-shop")
    hosts.own_point = back_up(hosts, "rita", "team-shop", "old")


def check_own_project_is_restored_copied_and_returned_to(hosts):
    deploy(hosts, "rita", "team-shop", "2")
    write(hosts, "team-shop", "new")
    type_as(hosts, "rita", f"point restore {hosts.own_point} --force")
    same([note(hosts, "team-shop"), version(hosts, "team-shop")], ["old", "1"])
    type_as(hosts, "rita", f"point restore {hosts.own_point}")
    listed = json.loads(type_as(hosts, "rita", "project generations team-shop --format json"))
    same([it["number"] for it in listed], [1, 2, 3])

    type_as(hosts, "rita", f"point restore {take_point(hosts, 'rita', 'team-shop --generation 1')} --as team-look")
    same([note(hosts, "team-look"), version(hosts, "team-look")], ["new", "2"])
    type_as(hosts, "rita", "project undo team-shop --to 1")
    same([note(hosts, "team-shop"), version(hosts, "team-shop")], ["new", "2"])


def check_role_without_restore_only_takes_points(hosts):
    take_point(hosts, "otto", "team-shop")
    for line in [
        f"point restore {hosts.own_point} --force",
        f"point restore {hosts.own_point} --as team-more",
        "project undo team-shop --to 2",
        "point create team-shop --generation 2",
    ]:
        refused(hosts, "otto", line, "permission restore")


def check_other_project_is_only_listed(hosts):
    says(type_as(hosts, "rita", "project generations payroll"), "1 (undo)", "2 (present)")
    for line in [
        "point restore payroll",
        f"point restore {hosts.foreign_point} --force",
        f"point restore {hosts.foreign_point} --as team-payroll",
        f"point restore {hosts.foreign_point} --as team-shop --force",
        f"point restore {hosts.own_point} --as payroll --force",
        f"point get {hosts.foreign_point} data:/note",
        "point test payroll",
        "project undo payroll",
        "project undo payroll --to 1",
        "point create payroll --generation 1",
    ]:
        refused(hosts, "rita", line, "session", "payroll")
    refused(hosts, "rita", f"point restore {hosts.own_point} --as outside", "session", "outside")
    same(note(hosts, "payroll"), "salaries")


def check_copy_gets_nothing_that_an_admin_gave_the_original(hosts):
    (folder := hosts.files / "private").mkdir()
    shared = {"theirs": {"external": True, "name": "ledgers"}}
    hosts.docker(1, "volume", "create", "ledgers")
    for project, keys in {
        "team-path": {"web": {"volumes": [f"{folder}:/private:ro"]}},
        "team-privileged": {"web": {"privileged": True}},
        "team-reader": {"db": {"volumes": ["data:/data", "theirs:/theirs:ro"]}, "volumes": shared},
    }.items():
        deploy(hosts, "boss", project, **keys)
        point = back_up(hosts, "rita", project, "original")
        refused(hosts, "rita", f"point restore {point} --as team-gain", "permission host")
        refused(hosts, "rita", f"point test {project}", "permission host")
        # Its data would reach containers that the user may not deploy.
        refused(hosts, "rita", f"point restore {hosts.own_point} --as team-path --force", "permission host")


def check_copy_does_not_get_the_volume_of_another_project_by_its_name(hosts):
    deploy(hosts, "boss", "books", volumes={"data": {"name": "team-double_data"}})
    write(hosts, "books", "accounts")
    type_as(hosts, "rita", f"point restore {hosts.own_point} --as team-double")
    same(note(hosts, "team-double"), "old")
    write(hosts, "team-double", "mine")
    same([it["number"] for it in hosts.view("project generations team-double")], [2])
    for line in ["project undo team-double --to 1", "point create team-double --generation 1"]:
        says(type_as(hosts, "rita", line, 1), "generation")
    same(note(hosts, "books"), "accounts")
