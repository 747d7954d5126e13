"""Bugs of other replicated stores, as a user would meet them: a copy that is old or half made must not win in silence."""

import time

from checks import eventually, same, says
from compose_project import Project, commands_in, project_on
from faults import cut_off, stalled, stopped_engine

HOSTS = 3
WAIT = "10s"


def write_alone(hosts, project, mirror):
    """Cuts the mirror's power, and returns the writes that only the home has."""
    hosts.lose(mirror)
    began = time.monotonic()
    project.write_some()
    project.until("not_mirrored")
    return project.writes(since=began)


def require_set_aside(hosts, project, old_home, writes):
    """Follows the way back to the writes that the failover has lost."""
    [entry] = eventually(lambda: [it for it in project.set_aside() if it["point"]])
    same(entry["node"], f"p{old_home}")
    status = hosts.attempt_on(1, "status").stdout
    says(status, f"has failed over without its writes on p{old_home}")
    [restore] = [command for command in commands_in(status) if entry["point"] in command]
    [accept] = [command for command in commands_in(status) if command.startswith("project accept")]

    hosts.type(restore)
    name = project.name
    project.name = restore.split()[-1]
    try:
        project.remember(writes)
        project.require_all_writes()
    finally:
        hosts.type(f"down {project.name} --volumes --yes")
        project.name = name
    hosts.type(accept)
    same(project.set_aside(), [])


def check_mirror_that_left_before_the_home_died_is_promoted_only_by_command(hosts):
    """cloudnative-pg#1688."""
    with project_on(hosts, "left") as project:
        project.start(on=1)
        mirror = project.mirror()
        project.write_some()
        alone = write_alone(hosts, project, mirror)
        hosts.lose(1)
        hosts.bring_back(mirror)
        eventually(lambda: project.until("home_silent")["whole_until_ms"])
        same(project.running_on(), set())

        says(project.fail_over(), f"p{mirror} has every write until", "anything p1 accepted later is lost")
        project.require_loss_of(alone)
        hosts.heal()
        require_set_aside(hosts, project, 1, alone)


def check_half_copy_never_wins(hosts):
    """longhorn#7425."""
    with project_on(hosts, "half") as project:
        project.start(on=1)
        mirror = project.mirror()
        project.write_some()
        project.type("backup")
        write_alone(hosts, project, mirror)
        hosts.run_in("half", "app", "sh", "-c", "head -c 60000000 /dev/urandom >/uploads/large; busybox sync /uploads/large")

        hosts.start_engine(mirror)
        with hosts.limited(mirror, mbit=8):
            hosts.bring_back(mirror)
            eventually(lambda: project.copy_on(mirror).status()["contents"] != "whole")
            hosts.lose(1)
        same(project.until("home_silent")["whole_until_ms"], None)
        says(project.type("project failover --confirmed-off --yes", code=1), "has not finished catching up", "--point")
        same(project.running_on(), set())

        hosts.heal()
        with project.losing_nothing():
            project.until_mirrored()


def check_writes_of_a_home_that_was_cut_off_are_set_aside(hosts):
    with project_on(hosts, "apart") as project:
        project.start(on=1)
        project.write_some()
        with cut_off(hosts, 1):
            began = time.monotonic()
            project.write_some(on=1)
            alone = project.writes(since=began)
            project.unreachable = {1}
            # The operator is wrong: the host is not off.
            project.fail_over()
            project.require_loss_of(alone)
        eventually(lambda: 1 not in project.running_on())
        project.unreachable = set()
        hosts.until_all_are_alive()
        require_set_aside(hosts, project, 1, alone)


def check_old_copies_return_in_each_order(hosts):
    """The fixes of DRBD 9.2.19. Two old homes are off at the same time, and the third host has the newest writes."""
    with project_on(hosts, "round") as project:
        project.start(on=1)
        for is_reversed in (False, True):
            old_homes = []
            for _ in range(2):
                hosts.heal()
                project.until_mirrored()
                old_homes.append(project.home())
                with project.losing_nothing():
                    hosts.lose(old_homes[-1])
                    project.fail_over()

            project.until_mirrored()
            with project.losing_nothing():
                hosts.lose(old_homes[0])
                for number in reversed(old_homes) if is_reversed else old_homes:
                    project.until_written()
                    hosts.bring_back(number)
                    hosts.until_alive(len(hosts.alive()))
            project.until_mirrored()
            project.until_old_homes_have_reported()
            same(project.running_on(), {project.home()})
            same(project.set_aside(), [])


def check_automatic_failover_takes_the_mirror(hosts):
    with project_on(hosts, "auto") as project:
        project.settings["failover"] = {"max_loss": "20m", "wait": WAIT}
        project.start(on=1)
        mirror = project.mirror()
        project.type("backup")
        eventually(lambda: project.view("project inspect")["failover"]["guarded"])
        with project.losing_nothing():
            began = time.monotonic()
            hosts.lose(1)
        same(project.running_on(), {mirror})
        down_s = project.longest_gap_s(began)

        hosts.heal()
        project.until_old_homes_have_reported()
        project.write_some()
        same(project.set_aside(), [])
    return f"no write for {down_s:.1f} s, with a wait of {WAIT}"


def check_automatic_failover_names_the_loss_of_a_mirror_that_is_behind(hosts):
    with project_on(hosts, "behind") as project:
        project.settings["failover"] = {"max_loss": "20m", "wait": WAIT}
        project.start(on=1)
        mirror = project.mirror()
        project.write_some()
        project.type("backup")
        eventually(lambda: project.view("project inspect")["failover"]["guarded"])
        # Without the mirror's host, the fleet would suspend automatic failover.
        [keeper] = hosts.keepers(mirror)
        with stalled(keeper), stalled(project.copy_on(mirror).server()):
            began = time.monotonic()
            project.write_some()
            alone = project.writes(since=began)
            project.until("not_mirrored")
            hosts.lose(1)

        eventually(project.running_on)
        hosts.until_idle("behind")
        project.require_loss_of(alone)
        same([entry["node"] for entry in project.set_aside()], ["p1"])
        hosts.heal()
        require_set_aside(hosts, project, 1, alone)


def check_last_point_of_a_home_without_docker_has_the_data(hosts):
    with project_on(hosts, "engineless") as project:
        project.settings["failover"] = {"max_loss": "20m", "wait": WAIT}
        project.start(on=1)
        before = project.view("backup")["id"]
        eventually(lambda: project.view("project inspect")["failover"]["guarded"])
        with project.writing(), stopped_engine(hosts, 1):
            eventually(lambda: project.running_on() - {1})
            project.until_written()
        project.require_all_writes()

        last = hosts.until_idle("engineless")["newest"]["id"]
        assert last != before
        project.type(f"restore {last} --yes")
        same([write for write in project.lost() if write.host == 1], [])


def check_data_outside_the_image_does_not_forbid_the_failover(hosts):
    """A container that is no part of the project keeps the new data from being converted.

    It comes last, since `down --volumes` keeps an external volume, and so its image.
    """
    project = Project(hosts, "new")
    # A schedule would save the new folder at once.
    project.settings["backup"] = False
    project.start(on=1)
    (project.folder / "seed").mkdir()
    (project.folder / "seed/deployed").touch()
    hosts.docker(1, "run", "--detach", "--name=stranger", "--volume=more:/more", hosts.publish("other:1", "2").name)
    project.services["app"]["volumes"] += ["more:/more", "./seed:/seed"]
    project.external.add("more")
    project.up()
    project.until("conversion_failed")
    project.type("exec app busybox touch /more/saved")
    hosts.type("point create new")
    project.type("exec app busybox touch /more/unsaved /seed/unsaved")
    eventually(lambda: "./seed has data" in project.type("ls new"))
    project.write_some()
    hosts.docker(1, "rm", "--force", "stranger")

    hosts.lose(1)
    said = project.fail_over()
    says(said, "more is not mirrored yet, and returns to the backup", "./seed is not mirrored yet, and loses")
    project.until_mirrored()
    project.require_all_writes()
    same(project.type("exec app busybox find /more /seed -type f").split(), ["/more/saved", "/seed/deployed"])
    same([entry["node"] for entry in project.set_aside()], ["p1"])
