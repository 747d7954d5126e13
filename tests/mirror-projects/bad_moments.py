"""A project with nothing but `mirror: true` loses hosts at the worst moments, or a bit flips in one of its copies.

No older copy wins by itself. `status` names the choice, and the checks type what it says.
"""

import contextlib
import re
import time

from automatic import NO_FAILOVER_S
from bad_input import flip_byte
from old_copies import require_set_aside, write_alone

from checks import eventually, same, says
from compose_project import commands_in, project_on

HOSTS = 3
HOME = 2
BLOCK = 4096
CONTRACT = "/uploads/contract"


@contextlib.contextmanager
def guarded_project(hosts, name):
    """It has a backup with the file CONTRACT, and writes after that."""
    with project_on(hosts, name) as project:
        project.settings = {"mirror": True}
        project.start(on=HOME)
        hosts.run_in(name, "app", "sh", "-c", f"echo 100 >{CONTRACT}; busybox sync {CONTRACT} /uploads")
        hosts.until_idle(name)
        project.type("backup")
        project.backed_up = time.monotonic()
        project.write_some()
        project.until_guarded()
        yield project


def status_with(hosts, *parts):
    def status():
        return hosts.attempt_on(hosts.alive()[0], "status").stdout

    with contextlib.suppress(AssertionError):
        return eventually(lambda: (text := status()) and all(part in text for part in parts) and text)
    says(text := status(), *parts)
    return text


def hint_in(status, words):
    """A command stands in backquotes, or alone on its line."""
    commands = commands_in(status) + re.findall(r"^ +longshore (.*)$", status, re.MULTILINE)
    return next(command for command in commands if words in command)


def require_waiting(project):
    began = time.monotonic()
    while time.monotonic() < began + NO_FAILOVER_S:
        same(project.running_on(), set())
        time.sleep(0.2)


def return_to_the_backup(hosts, project, status):
    """The home is off. Its later writes are named as lost, and can be restored once it is back."""
    later = project.writes(since=project.backed_up)
    project.type(f"{hint_in(status, '--point')} --yes")
    project.require_loss_of(later)
    hosts.sync_disks()
    hosts.heal()
    require_set_aside(hosts, project, HOME, later)


def write_large_file(hosts, project):
    """A limited link then needs a minute or more for a catch-up."""
    hosts.run_in(project.name, "app", "sh", "-c", "head -c 60000000 /dev/urandom >/uploads/large; busybox sync /uploads/large")


def check_home_dies_during_a_catch_up(hosts):
    with guarded_project(hosts, "half") as project:
        mirror = project.mirror()
        write_alone(hosts, project, mirror)
        write_large_file(hosts, project)
        hosts.start_engine(mirror)
        with hosts.limited(mirror, mbit=8):
            hosts.bring_back(mirror)
            eventually(lambda: project.copy_on(mirror).status()["contents"] != "whole")
            hosts.lose(HOME)

        require_waiting(project)
        return_to_the_backup(hosts, project, status_with(hosts, "has not finished catching up", f"Bring p{HOME} back"))


def is_failing_over(hosts, project):
    return any(job["running"] for job in hosts.ask_node(f"/v1/sessions/{project.name}").get("jobs", []))


def check_new_home_dies_during_the_failover(hosts):
    """The job may have reached its switch or not, and the new home may have taken writes."""
    with guarded_project(hosts, "twice") as project:
        for is_old_home_first in (True, False):
            project.until_guarded()
            homes = [project.home(), project.mirror()]
            with project.losing_nothing():
                hosts.lose(homes[0])
                eventually(lambda new=homes[1]: is_failing_over(hosts, project) or new in project.running_on())
                hosts.nodes[homes[1]].kill()
                hosts.lose(homes[1])
                for number in homes if is_old_home_first else reversed(homes):
                    hosts.bring_back(number)
                    hosts.until_alive(len(hosts.alive()))
                    if number == homes[1]:
                        project.until_written()
            project.until_guarded()
            project.until_old_homes_have_reported()
            same(project.running_on(), {project.home()})
            same(project.set_aside(), [])


def lose_both_homes(hosts, project):
    """Returns the new home, which has writes that no other host has."""
    new_home = project.mirror()
    [third] = set(hosts.numbers) - {HOME, new_home}
    # The failover needs the third host's vote, but no new mirror may catch up there.
    write_large_file(hosts, project)
    project.until_guarded()
    with project.writing(), hosts.limited(third, mbit=4):
        hosts.lose(HOME)
        project.until_written(on=new_home)
        hosts.sync_disks()
        hosts.lose(new_home)
    return new_home


def check_old_home_returns_before_the_new_one(hosts):
    with guarded_project(hosts, "older") as project:
        new_home = lose_both_homes(hosts, project)
        hosts.bring_back(HOME)
        hosts.until_alive(2)
        require_waiting(project)
        status_with(hosts, f"Bring p{new_home} back", "--point")

        hosts.bring_back(new_home)
        with project.losing_nothing():
            project.until_guarded()
        same(project.running_on(), {new_home})
        same(project.set_aside(), [])


def check_new_home_returns_before_the_old_one(hosts):
    with guarded_project(hosts, "newer") as project:
        new_home = lose_both_homes(hosts, project)
        hosts.bring_back(new_home)
        with project.losing_nothing():
            hosts.bring_back(HOME)
            project.until_guarded()
            project.until_old_homes_have_reported()
        same(project.running_on(), {new_home})
        same(project.set_aside(), [])


def check_hint_saves_the_writes_of_the_former_home(hosts):
    """The new home is lost for good."""
    with guarded_project(hosts, "former") as project:
        new_home = lose_both_homes(hosts, project)
        hosts.bring_back(HOME)
        hosts.until_alive(2)
        status = " ".join(status_with(hosts, "--generation").split())
        saved = project.type(hint_in(status, "--generation"))

        point = re.search(r"pt-\d+-\d+", saved)[0]
        project.fail_over(f"--point {point}")
        lost = project.lost()
        same([write for write in lost if write.host != new_home], [])
        project.require_loss_of(lost)
        return f"{len(project.writes())} writes of the former home are kept"


def flip_bit(hosts, project, number):
    """In one host's copy of CONTRACT, which then reads 000."""
    [file] = project.copy_on(HOME).files.rglob("contract")
    extents = hosts.run("filefrag", "-e", f"-b{BLOCK}", file).stdout
    block = int(re.search(r"^ *0: +0\.\. +0: +(\d+)", extents, re.MULTILINE)[1])
    flip_byte(project.copy_on(number).image, block * BLOCK)


def compare_copies(hosts, project):
    """As the fleet does each week. Returns the status that names the difference."""
    project.type("project mirror --check")
    return status_with(hosts, "differs from the other copy", "--renew")


def contract(hosts, project):
    hosts.until_idle(project.name)
    return hosts.run_in(project.name, "app", "cat", CONTRACT).strip()


def check_bit_flips_in_the_mirror(hosts):
    with guarded_project(hosts, "flipped-mirror") as project:
        flip_bit(hosts, project, project.mirror())
        with project.losing_nothing():
            project.type(f"{hint_in(compare_copies(hosts, project), '--renew')} --yes")
            project.until_guarded()
            hosts.lose(HOME)
        same(contract(hosts, project), "100")


def check_bit_flips_in_the_home(hosts):
    with guarded_project(hosts, "flipped-home") as project:
        flip_bit(hosts, project, HOME)
        status = compare_copies(hosts, project)
        backup = max(project.view(hint_in(status, "point ls")), key=lambda point: point["taken_at_ms"])
        later = project.writes(since=project.backed_up)
        project.type(f"restore {backup['id']} --yes")
        same(contract(hosts, project), "100")
        project.require_loss_of(later)
        project.until_guarded()


def check_bit_flips_in_the_mirror_and_the_home_dies(hosts):
    with guarded_project(hosts, "flipped-last") as project:
        flip_bit(hosts, project, project.mirror())
        compare_copies(hosts, project)
        project.write_some()
        hosts.lose(HOME)
        require_waiting(project)
        return_to_the_backup(hosts, project, status_with(hosts, "cannot be used", f"Bring p{HOME} back"))


def check_home_dies_before_a_flipped_bit_is_found(hosts):
    """The images have no checksums, so the mirror takes over with its flipped bit. A backup has the right one."""
    with guarded_project(hosts, "flipped-unseen") as project:
        backup = hosts.until_idle(project.name)["newest"]["id"]
        flip_bit(hosts, project, project.mirror())
        with project.losing_nothing():
            hosts.lose(HOME)
        same(contract(hosts, project), "000")
        project.type(f"restore {backup} --yes")
        same(contract(hosts, project), "100")
