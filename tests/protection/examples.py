"""The README's commands and nothing else, with each application of docs/examples. Then their host is lost for good.

Waits for the next scheduled backup, which takes up to ten minutes. With LONGSHORE_HASTY, it asks for one instead.
"""

import os
import re
import time

from new_fleet import last_line

from applications import APPLICATIONS, copy_example, when_it_answers
from checks import eventually, same, says
from hosts import SCRIPTS

DISK_GIB = 0
AGE_MAX_S = 15 * 60
PAUSE_MAX_MS = 1_000


def deploy(hosts, application):
    """Returns the last line of the `up` of its project with data."""
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *application.images)
    for number in hosts.numbers if application.network else ():
        hosts.docker(number, "network", "create", application.network)
    lines = []
    for project in application.projects:
        copy_example(project, hosts.files / project)
        lines.append(last_line(hosts.command("up", cwd=hosts.files / project).stderr))
    return lines[0]


def until_saved(hosts, name, written_at):
    if "LONGSHORE_HASTY" in os.environ:
        hosts.type(f"point create {name}")
    while (hosts.session(name)["newest"] or {}).get("taken_at_ms", 0) < written_at * 1_000:
        assert time.time() < written_at + AGE_MAX_S, f"{name} has data that no backup has had for {AGE_MAX_S} s"
        time.sleep(5)
    scheduled = [point for point in hosts.view(f"point ls {name}") if point["reason"] == "policy"]
    return max(point["paused_ms"] for point in scheduled)


def check_printed_command_brings_each_application_back(hosts):
    sites, commands = {}, []
    for name, application in APPLICATIONS.items():
        line = deploy(hosts, application)
        # A folder becomes data with its first write.
        says(line, f"If p1 dies: {name}", "first write to ./data" if name == "php" else "loses at most 11 min of writes")
        sites[name] = application.site(hosts.addresses[1], application.port)
        when_it_answers(sites[name].set_up)
        sites[name].write()
    written_at = time.time()
    pause_ms = max(until_saved(hosts, name, written_at) for name in sites)
    waited_s = time.time() - written_at
    assert pause_ms <= PAUSE_MAX_MS, pause_ms
    same(hosts.problems().keys() & {"one-copy"}, set())
    for name in sites:
        line = last_line(hosts.type(f"ls {name}"))
        says(line, f"If p1 dies: {name} is down until you act, and loses at most 11 min of writes")
        commands.append(re.findall("`longshore (.*)`", line)[0])

    hosts.lose(1)
    eventually(lambda: "p1 does not respond" in hosts.attempt_on(2, "status").stdout)
    # With two hosts, one command is for all projects. A script answers its question with --yes.
    for command in dict.fromkeys(commands):
        eventually(lambda command=command: command in hosts.attempt_on(2, "status").stdout)
        hosts.type(f"{command} --yes")
    for site in sites.values():
        when_it_answers(site.verify)
    return f"all was saved {waited_s:.0f} s after the last write, with pauses of at most {pause_ms} ms"
