"""The home, the mirror or both lose power at random moments, under PostgreSQL, MariaDB, SQLite and uploads."""

import itertools
import random
import time

from checks import eventually, same
from compose_project import Project

HOSTS = 3


def home_fails_over(hosts, project, home, mirror):
    hosts.lose(home)
    project.fail_over()


def mirror_returns(hosts, project, home, mirror):
    hosts.lose(mirror)
    project.until_written()


def both_return(hosts, project, home, mirror):
    hosts.lose_together(home, mirror)
    hosts.heal()


def only_mirror_returns(hosts, project, home, mirror):
    """So the mirror must have synced what it has confirmed."""
    hosts.lose_together(home, mirror)
    hosts.bring_back(mirror)
    eventually(lambda: project.mirror_view()["whole_until_ms"])
    project.fail_over()


def home_returns(hosts, project, home, mirror):
    hosts.lose(home)
    hosts.heal()


def only_home_returns(hosts, project, home, mirror):
    hosts.lose_together(home, mirror)
    hosts.bring_back(home)


CUTS = (home_fails_over, only_mirror_returns, mirror_returns, both_return, home_returns, only_home_returns)


def check_acknowledged_writes_survive(hosts):
    project = Project(hosts, "shop", "postgres", "mariadb", "sqlite")
    project.start(on=1)
    for count, cut in enumerate(itertools.islice(itertools.cycle(CUTS), hosts.cuts), 1):
        home, mirror = project.home(), project.mirror()
        with project.losing_nothing():
            time.sleep(random.uniform(0, 2))
            hosts.note(f"cut {count}: {cut.__name__}, with the home p{home} and the mirror p{mirror}")
            cut(hosts, project, home, mirror)
        hosts.heal()
        project.until_mirrored()
        project.until_old_homes_have_reported()
        same(project.set_aside(), [])
        same(project.running_on(), {project.home()})
        hosts.sync_disks()
        print(f"  cut {count}, {cut.__name__.replace('_', ' ')}: all {len(project.writes())} writes are there", flush=True)
    return f"{hosts.cuts} cuts kept {len(project.writes())} writes"
