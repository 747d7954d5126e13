"""What people do to the files of a copy. Each is named with its remedy, and no doubtful copy is mounted or promoted."""

import contextlib
import subprocess

from checks import eventually, same, says
from compose_project import commands_in, project_on
from hosts import terminate

# The first has the vote, so a failover works without the second.
HOSTS = 2
HOME, MIRROR = 2, 1


@contextlib.contextmanager
def mirrored_project(hosts, name):
    with project_on(hosts, name) as project:
        project.start(on=HOME)
        project.write_some()
        project.type("backup")
        yield project


@contextlib.contextmanager
def in_maintenance(hosts, number):
    """The host runs, without Longshore and Docker."""
    hosts.stop_node(number)
    hosts.stop_engine(number)
    terminate(hosts.keepers(number), "a keeper")
    yield
    hosts.sync_disk(number)
    hosts.start_engine(number)
    hosts.start_node(number, "run")
    eventually(lambda: hosts.is_listening(number))


def copy_files(source, target):
    """`cp` skips what was only reserved, and keeps the target's inodes."""
    target.mkdir(exist_ok=True)
    subprocess.run(["cp", "--sparse=always", source / "image", source / "header", target], check=True)


def saved_state(hosts, project, number):
    """Returns a folder with the files that a host's copy had before the last writes."""
    folder = project.copy_on(number).folder
    saved = hosts.files / f"saved-{project.name}"
    with in_maintenance(hosts, number):
        copy_files(folder, saved)
    project.until_mirrored()
    project.write_some()
    return saved


def until_told(project, state, reason):
    def told():
        view = project.until(state)
        return reason in f"{view['summary']} {view['why']}" and view

    return eventually(told)


def follow_the_hint_to_the_mirror(hosts, project, reason):
    view = until_told(project, "home_in_doubt", reason)
    eventually(lambda: not project.running_on())
    says(hosts.attempt_on(MIRROR, "status").stdout, reason)
    [command, *_] = [command for command in commands_in(view["hint"]) if command.startswith("project failover")]
    project.type(f"{command} --yes")
    same(project.running_on(), {MIRROR})
    project.require_all_writes()
    with project.losing_nothing():
        project.until_mirrored()


def require_no_promotion(hosts, project, reason):
    """The home is off. When it is back, the fleet repairs the mirror."""
    project.until("home_silent")
    eventually(lambda: reason in project.attempt("project failover --confirmed-off --dry-run").stderr)
    says(project.type("project failover --confirmed-off --yes", code=1), reason, "--point")
    same(project.running_on(), set())


def require_repair(hosts, project):
    """A failover proves it."""
    hosts.heal()
    with project.losing_nothing():
        project.until_mirrored()
        hosts.sync_disks()
        hosts.lose(HOME)
        project.fail_over()


def check_home_is_deleted(hosts):
    with mirrored_project(hosts, "home-deleted") as project:
        project.copy_on(HOME).image.unlink()
        follow_the_hint_to_the_mirror(hosts, project, "deleted")


def check_home_is_set_back(hosts):
    with mirrored_project(hosts, "home-set-back") as project:
        folder = project.copy_on(HOME).folder
        saved = saved_state(hosts, project, HOME)
        with in_maintenance(hosts, HOME):
            copy_files(saved, folder)
        follow_the_hint_to_the_mirror(hosts, project, "set back")


def check_home_is_mounted_by_hand(hosts):
    with mirrored_project(hosts, "home-by-hand") as project:
        image = project.copy_on(HOME).image
        with in_maintenance(hosts, HOME), hosts.mounted_by_hand(image) as files:
            for upload in files.rglob("1"):
                upload.unlink()
        follow_the_hint_to_the_mirror(hosts, project, "by hand")


def check_home_that_was_mounted_by_hand_is_trusted(hosts):
    with mirrored_project(hosts, "trusted") as project:
        image = project.copy_on(HOME).image
        with in_maintenance(hosts, HOME), hosts.mounted_by_hand(image) as files:
            for upload in list(files.rglob("1")):
                upload.with_name("repaired").write_text("by hand")
        hint = until_told(project, "home_in_doubt", "by hand")["hint"]
        [command] = [command for command in commands_in(hint) if "--trust" in command]
        project.type(f"{command} --yes")
        project.write_some()
        require_repair(hosts, project)
        same(hosts.run_in("trusted", "app", "cat", "/uploads/repaired"), "by hand")


def check_mirror_is_deleted_while_the_home_runs(hosts):
    with mirrored_project(hosts, "mirror-replaced") as project:
        copy = project.copy_on(MIRROR)
        with project.losing_nothing():
            copy.image.unlink()
            eventually(lambda: not copy.folder.exists())
        require_repair(hosts, project)


def check_mirror_is_deleted(hosts):
    with mirrored_project(hosts, "mirror-deleted") as project:
        image = project.copy_on(MIRROR).image
        hosts.lose(HOME)
        image.unlink()
        require_no_promotion(hosts, project, "deleted")
        require_repair(hosts, project)


def check_mirror_is_set_back(hosts):
    with mirrored_project(hosts, "mirror-set-back") as project:
        folder = project.copy_on(MIRROR).folder
        saved = saved_state(hosts, project, MIRROR)
        hosts.lose(HOME)
        with in_maintenance(hosts, MIRROR):
            copy_files(saved, folder)
        require_no_promotion(hosts, project, "set back")
        require_repair(hosts, project)


def check_mirror_is_mounted_by_hand(hosts):
    with mirrored_project(hosts, "mirror-by-hand") as project:
        image = project.copy_on(MIRROR).image
        hosts.lose(HOME)
        with hosts.mounted_by_hand(image) as files:
            for upload in list(files.rglob("1")):
                upload.unlink()
            require_no_promotion(hosts, project, "by hand")
        require_no_promotion(hosts, project, "by hand")
        require_repair(hosts, project)
