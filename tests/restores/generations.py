"""Whatever a restore, a move or a failover replaces can be listed, read, copied and returned to."""

import json
import os
import pty
import re
import signal
import subprocess

from checks import eventually, same, says
from image_hosts import service


def web(hosts, **keys):
    return service(image=f"{hosts.registry}/shop:1", volumes=["data:/data"], stop_grace_period="1s", **keys)


def write(hosts, project, text):
    hosts.run_in(project, "web", "sh", "-c", f"echo {text} >/data/note && busybox sync /data/note")


def note(hosts, project):
    eventually(lambda: hosts.running(hosts.home(project), project, "web"))
    return hosts.run_in(project, "web", "busybox", "cat", "/data/note").strip()


def back_up(hosts, project, text):
    write(hosts, project, text)
    return hosts.view(f"point create {project}")["id"]


def deploy(hosts, project, **keys):
    """Leaves `old` in a point, whose id it returns, and `new` in the volume."""
    hosts.up(project, {"web": web(hosts, **keys)}, "--on p2")
    point = back_up(hosts, project, "old")
    write(hosts, project, "new")
    return point


def numbers(hosts, project):
    return [it["number"] for it in hosts.view(f"project generations {project}")]


def save(hosts, project, number):
    return re.findall(r"pt-[\d-]+", hosts.type(f"point create {project} --generation {number}"))[0]


def note_of(hosts, project, number):
    return hosts.type(f"point get {save(hosts, project, number)} data:/note").strip()


def start(hosts, line, stdin=subprocess.DEVNULL):
    command = [hosts.longshore, "--data-dir", hosts.folder / "1", *line.split()]
    return subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def on_a_terminal(hosts, line, answer, code):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    process = start(hosts, line, terminal)
    printed = process.communicate(timeout=120)[0]
    os.close(keyboard)
    os.close(terminal)
    assert process.returncode == code, printed
    return printed


def set_up(hosts):
    hosts.publish("shop:1", "1")


def check_original_is_within_reach_after_two_restores(hosts):
    first = deploy(hosts, "shop")
    second = back_up(hosts, "shop", "second")
    hosts.up("shop", {"web": web(hosts, environment={"PASSWORD": "newest"})})
    write(hosts, "shop", "newest")
    hosts.type(f"point restore {first} --force")
    hosts.type(f"point restore {second}")
    same(numbers(hosts, "shop"), [1, 2, 3])
    same([note_of(hosts, "shop", number) for number in (1, 2)], ["newest", "old"])
    same(hosts.view("project inspect shop")["newest"]["id"], second)

    hosts.type(f"point restore {save(hosts, 'shop', 1)} --as look")
    same(note(hosts, "look"), "newest")
    says(hosts.run_in("look", "web", "busybox", "env"), "PASSWORD=newest")
    says(hosts.type("project undo shop --dry-run"), "LACKS WRITES SINCE", "generation 2 lacks", "Nothing was changed")
    says(hosts.type("project undo shop --to 3", 1), "uses generation 3")
    says(hosts.type("project undo shop --to 9", 1), "no generation 9", "project generations shop")
    hosts.type("project undo shop --to 1")
    same(note(hosts, "shop"), "newest")
    same(numbers(hosts, "shop"), [2, 3, 1])


def check_restore_and_undo_ask_on_a_terminal(hosts):
    point = deploy(hosts, "moved")
    says(on_a_terminal(hosts, f"point restore {point}", "n", 1), "writes of up to", "[y/N]")
    hosts.type("project move moved --to p3")
    same(note(hosts, "moved"), "new")
    write(hosts, "moved", "later")
    says(on_a_terminal(hosts, "project undo moved", "n", 1).split("[y/N]")[0], "writes of up to", "generation 2 keeps them")
    same(note(hosts, "moved"), "later")
    on_a_terminal(hosts, "project undo moved --yes", "n", 0)
    same([note(hosts, "moved"), note_of(hosts, "moved", 2)], ["new", "later"])
    on_a_terminal(hosts, f"point restore {point}", "y", 0)
    same(note(hosts, "moved"), "old")


def check_project_keeps_its_restored_volume_without_a_session(hosts):
    hosts.type(f"point restore {deploy(hosts, 'bare')}")
    hosts.type("session rm bare --force")
    hosts.type("restart bare web")
    same(note(hosts, "bare"), "old")
    hosts.type("down bare")
    hosts.type("session rm bare --force")
    hosts.up("bare", {"web": web(hosts)})
    same(note(hosts, "bare"), "old")


def check_external_volume_never_expires(hosts):
    hosts.docker(2, "volume", "create", "mine")
    for project, mount in (("owner", "data:/data"), ("reader", "data:/data:ro")):
        file = hosts.files / f"{project}.yaml"
        services = {"web": web(hosts) | {"volumes": [mount]}}
        file.write_text(
            json.dumps({"name": project, "services": services, "volumes": {"data": {"external": True, "name": "mine"}}})
        )
        hosts.type(f"up -f {file} --on p2")
    point = back_up(hosts, "owner", "old")
    write(hosts, "owner", "new")
    says(hosts.command("point", "restore", point).stderr.splitlines()[0], "external volume mine on p2", "never deleted", "reader")
    same([note(hosts, "owner"), note(hosts, "reader")], ["old", "new"])
    same(hosts.view("project inspect owner")["retained"], [])
    hosts.type("project undo owner")
    same(note(hosts, "owner"), "new")


def check_data_of_a_project_that_was_down_is_retained(hosts):
    point = deploy(hosts, "asleep")
    hosts.type("down asleep")
    says(hosts.type(f"point restore {point}"), "writes of up to")
    same([note(hosts, "asleep"), note_of(hosts, "asleep", 1)], ["old", "new"])
    hosts.type("down asleep")
    hosts.type("project undo asleep")
    same([note(hosts, "asleep"), note_of(hosts, "asleep", 2)], ["new", "old"])


def check_generation_without_one_of_its_volumes_can_be_read(hosts):
    hosts.up("half", {"web": web(hosts) | {"volumes": ["data:/data", "more:/more"]}}, "--on p2")
    point = back_up(hosts, "half", "old")
    write(hosts, "half", "new")
    hosts.type("down half")
    hosts.docker(2, "volume", "rm", "half_more")
    hosts.type(f"point restore {point}")
    says(hosts.type("project undo half", 1), "half_more", "nothing was changed")
    same(note_of(hosts, "half", 1), "new")
    says(hosts.type("point ls half"), "only 1 of 2 volumes")


def check_interrupted_restore_of_unhealthy_data_leaves_both(hosts):
    healthcheck = {"test": "! busybox grep -q old /data/note", "interval": "1s", "retries": 300}
    restore = start(hosts, f"point restore {deploy(hosts, 'ill', healthcheck=healthcheck)}")
    next(line for line in restore.stdout if "] verify" in line)
    restore.send_signal(signal.SIGINT)
    says(restore.stdout.read(), "project cancel ill", "has switched its volumes")
    same(restore.wait(), 130)
    says(hosts.type("project cancel ill"), "the restore was cancelled", "project generations ill")
    hosts.type("project undo ill")
    same([note(hosts, "ill"), note_of(hosts, "ill", 2)], ["new", "old"])


def check_writes_on_a_dead_host_return_with_it(hosts):
    deploy(hosts, "lost")
    hosts.lose(2)
    hosts.fail_over("lost")
    says(hosts.type("project generations lost"), "p2 (away)")
    says(hosts.type("project undo lost", 1), "generation 1 of lost is on p2, which does not respond")
    hosts.power_on(2)
    hosts.until_all_are_alive()
    same([note(hosts, "lost"), note_of(hosts, "lost", 1)], ["old", "new"])
    says(hosts.type("project undo lost"), "writes of up to")
    same(note(hosts, "lost"), "new")
