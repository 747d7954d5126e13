"""Who may push, list and remove stored images, and what the audit log says about it."""

from checks import same, says
from image_hosts import ImageHosts, service

POLICY = """
format = 1
references.literal_hosts = "allow"
[images]
default = "allow"
deny = ["docker.io/library/leaky:1"]
[[images.rule]]
name = "pinned"
match = ["docker.io/pinned/**"]
actions = ["pull", "run", "tag"]
pin = true
[[images.rule]]
name = "readonly"
match = ["docker.io/readonly/**"]
actions = ["pull", "run"]
[[confine.session]]
match = ["ci-*"]
tags = ["docker.io/team/**"]
"""
DENIED = 3


def type_as(hosts: ImageHosts, user: str, line: str, code: int = 0) -> str:
    variables = [f"LONGSHORE_TOKEN_FILE={hosts.files / user}", f"DOCKER_HOST={hosts.engines[0]}"]
    ended = hosts.run("env", *variables, hosts.longshore, "--data-dir", hosts.folder / "1", *line.split(), code=code)
    return ended.stdout + ended.stderr


def push_as(hosts: ImageHosts, user: str, words: str, code: int = 0) -> str:
    return type_as(hosts, user, f"image push {words} --archive {hosts.archive(hosts.image('any:1', '1'))}", code)


def set_up(hosts: ImageHosts) -> None:
    (policy := hosts.files / "policy.toml").write_text(POLICY)
    hosts.type(f"policy set {policy}")
    for user, role in {"ci": "operator --session ci-*", "watcher": "viewer"}.items():
        hosts.type(f"access user add {user} --role {role}")
        hosts.type(f"access token create {user} --out {hosts.files / user}")
    hosts.push(hosts.image("team/used:1", "1"))
    hosts.up("payroll", {"web": service(image="team/used:1"), "db": service(image=hosts.publish("ledger:1", "1").name)})


def check_policy_and_permission_refuse_a_push_before_any_layer(hosts: ImageHosts) -> None:
    for name, reason in {"leaky:1": "images.deny", "pinned/a:1": "pins it", "readonly/a:1": "does not allow tag"}.items():
        says(said := hosts.push(hosts.image(name, "1"), DENIED), reason, "audit event")
        assert "sending" not in said
    says(push_as(hosts, "watcher", "free:1", DENIED), "permission build")


def check_limited_role_gives_only_its_own_names(hosts: ImageHosts) -> None:
    says(push_as(hosts, "ci", "postgres:17 --session ci-1", DENIED), "all projects share")
    says(push_as(hosts, "ci", "team/used:1 --session ci-1", DENIED), "outside your role")
    says(push_as(hosts, "ci", "payroll-web:local --session payroll", DENIED), "session")
    says(push_as(hosts, "ci", "team/new:1", DENIED), "--session")
    push_as(hosts, "ci", "team/new:1 --session ci-1")
    type_as(hosts, "ci", "image rm team/new:1 --session ci-1")
    says(hosts.type("audit ls"), "ci pushed team/new:1@sha256:", "ci removed team/new:1")


def check_limited_role_builds_locally_and_keeps_away_from_other_projects(hosts: ImageHosts) -> None:
    file = hosts.compose_file("ci-1", {"web": service(build=hosts.build("ci-1", "team/used:1"))})
    type_as(hosts, "ci", f"up -f {file} --build local")
    same([it["needed_by"] for it in hosts.records("ci-1-web")], [["project ci-1"]])
    says(listed := type_as(hosts, "ci", "image ls"), "project ci-1", "another project")
    assert "payroll" not in listed and "ledger" not in listed
    for line in ("image ls --project payroll", "image rm team/used:1 --session ci-1", "image prune"):
        type_as(hosts, "ci", line, DENIED)


def check_needed_image_loses_only_its_pushed_name(hosts: ImageHosts) -> None:
    says(hosts.type("image rm team/used:1"), "untagged", "project payroll")
    hosts.type("image prune")
    [image] = hosts.records("team/used")
    says(hosts.type(f"image rm {image['name']}", code=1), "needed by: project payroll")
