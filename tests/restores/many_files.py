"""A backup pauses nothing if only looking at all files would take longer than the pause may. Needs one host."""

from pathlib import Path

from deploys import busybox, deploy

from checks import same, says
from faults import starved

FILES, FOLDER_FILES = 150_000, 1_000
# The listing then takes several seconds, also on a fast machine.
CORES = 0.05


def set_up(hosts):
    hosts.publish("shell:1", "1")


def check_slow_listing_is_refused_without_a_pause_and_its_hint_works(hosts):
    deploy(hosts, "many", {"db": busybox(hosts, volumes=["data:/d"])})
    [container] = hosts.running(1, "many", "db")
    folder = Path(hosts.docker(1, "inspect", "--format", "{{(index .Mounts 0).Source}}", container).strip())
    for number in range(FILES):
        (parent := folder / str(number // FOLDER_FILES)).mkdir(exist_ok=True)
        (parent / str(number)).touch()
    # The second one finds all files settled.
    hosts.type("point create many")
    hosts.type("point create many")

    hosts.type("project set many --points every=15m,pause=1s")
    with starved(hosts, 1, CORES):
        refusal = hosts.type("point create many", code=1)
        says(refusal, "nothing was paused", f"{FILES + FILES // FOLDER_FILES + 1} files", "--points every=15m,pause=30s")
        hosts.type("project set many --points every=15m,pause=30s")
        hosts.type("point create many")
    same(hosts.running(1, "many", "db"), [container])
