"""Caches come back from a target after the loss of all hosts."""

from containers import CACHE, ask, client, up

from checks import eventually, same
from target_hosts import target_hosts

FLEET = target_hosts


def check_rebuild_has_the_keys_of_the_last_copy(hosts):
    key = hosts.add_target("vault")
    up(hosts, "api", {"redis": CACHE, "web": client(hosts)})
    hosts.until_snapshot()
    up(hosts, "blog", {"redis": CACHE, "web": client(hosts, volumes=["data:/data"])}, volumes={"data": {}})
    for project in ("api", "blog"):
        hosts.type(f"project set {project} --points every=1h")
        eventually(lambda project=project: hosts.until_idle(project)["newest"])
        ask(hosts, project, "SET k saved")
        hosts.point_and_copy(project)
        ask(hosts, project, "SET k lost")
    hosts.lose_everything()
    ended = hosts.rebuild(f"{hosts.place('vault')} --key-file {key} --confirmed-off")
    assert ended.returncode == 0, ended.stdout
    same([ask(hosts, it, "GET k") for it in ("api", "blog")], ["saved"] * 2)
