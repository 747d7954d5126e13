"""Deploys short jobs again and again on a busy machine, and counts how often each has run.

Usage: jobs-bench.py LONGSHORE [DEPLOYS]
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator

from hosts import CheckError, Hosts, running_hosts

JOBS = [f"job{number}" for number in range(16)]


def compose_file(image: str, version: int) -> str:
    """A server waits for half of the jobs. Nothing depends on the others."""
    services: dict[str, object] = {
        job: {"image": image, "command": ["sh", "-c", f"echo {job} of {version} >>/log/runs"], "volumes": ["log:/log"]}
        for job in JOBS
    }
    services["server"] = {
        "image": image,
        "command": ["sh", "-c", "trap exit TERM; sleep 1000000 & wait"],
        "restart": "always",
        "depends_on": {job: {"condition": "service_completed_successfully"} for job in JOBS[::2]},
    }
    return json.dumps({"services": services, "volumes": {"log": {}}})


@contextlib.contextmanager
def busy_processors() -> Iterator[None]:
    """Each loop also ends when this process is killed."""
    loop = f"while kill -0 {os.getpid()}; do :; done"
    loops = [subprocess.Popen(["sh", "-c", loop]) for _ in os.sched_getaffinity(0)]
    try:
        yield
    finally:
        for process in loops:
            process.kill()
            process.wait()


def measure(hosts: Hosts, deploys: int) -> None:
    image, file = f"{hosts.registry}/longshore/small:1", hosts.folder / "jobs" / "compose.yaml"
    file.parent.mkdir()
    began, failed = time.monotonic(), 0
    with busy_processors():
        for version in range(1, deploys + 1):
            file.write_text(compose_file(image, version))
            try:
                hosts.command("deploy", "--on", "p1", cwd=file.parent)
            except CheckError as error:
                failed += 1
                print(f"deploy {version}: {error}", flush=True)
            if version % 20 == 0:
                print(f"{version} deploys after {time.monotonic() - began:.0f} s", flush=True)
    each_s = (time.monotonic() - began) / deploys
    # Afterwards no job can start, so the count is final.
    hosts.command("deploy", "rm", "jobs")
    runs = Counter(hosts.docker(1, "run", "--rm", "--volume", "jobs_log:/log", image, "cat", "/log/runs").splitlines())
    expected = [f"{job} of {version}" for version in range(1, deploys + 1) for job in JOBS]
    repeated, missing = [it for it in expected if runs[it] > 1], [it for it in expected if runs[it] == 0]
    print(
        f"{deploys} deploys of {len(JOBS)} jobs, {each_s:.1f} s each: {failed} deploys failed, "
        f"{len(repeated)} jobs ran more than once, {len(missing)} never",
        flush=True,
    )
    if failed or repeated or missing:
        sys.exit(f"not every job ran once; repeated: {repeated[:10]}, missing: {missing[:10]}")


if __name__ == "__main__":
    count = int(sys.argv[2]) if len(sys.argv) > 2 else 200
    if count < 1:
        sys.exit(f"the number of deploys must be at least 1, not {count}")
    with running_hosts(sys.argv[1]) as started:
        measure(started, count)
