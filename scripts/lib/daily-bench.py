"""Rollbacks, jobs, a migration and notifications on three hosts, which lose power. Argument: the binary."""

import json
import subprocess
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Empty, Queue

from hosts import CheckError, Hosts, require, running_hosts

KEPT_DEPLOYS = 10
JOB_PERIOD_S = 10
JOB_RUNS = 6
WAIT_S = 120

# The time and the body of each request, by its path.
requests: defaultdict[str, Queue[tuple[float, str]]] = defaultdict(Queue)


class Witness(BaseHTTPRequestHandler):
    """Jobs, migrations and notifications report here."""

    def do_POST(self) -> None:
        requests[self.path].put((time.time(), self.rfile.read(int(self.headers["Content-Length"])).decode()))
        self.send_response_only(200)
        self.end_headers()


def arrival(path: str, text: str = "") -> float:
    """The time of the next request that contains `text`."""
    while True:
        try:
            at, body = requests[path].get(timeout=WAIT_S)
        except Empty:
            raise CheckError(f"no request to {path} with {text!r} within {WAIT_S} s") from None
        if text in body:
            return at


def deploy(hosts: Hosts, home: int, version: int, hook: str = "", job: str = "") -> None:
    base = {"image": f"{hosts.registry}/longshore/small:1", "init": True}
    web = {**base, "restart": "always", "command": "sleep 9999", "environment": {"V": str(version)}}
    web |= {"deploy": {"update_config": {"monitor": "1s"}}, "pre_start": [{"command": ["sh", "-c", hook]}] if hook else []}
    jobs = (
        {"tick": {**base, "command": ["sh", "-c", job], "triggers": {"schedule": f"*/{JOB_PERIOD_S} * * * * *"}}} if job else {}
    )
    (hosts.folder / "compose.yaml").write_text(json.dumps({"name": "shop", "services": {"web": web}, "jobs": jobs}))
    ended = hosts.attempt_on(home, "up", "--prune", "--on", f"p{home}", cwd=hosts.folder)
    require(ended.returncode == 0, ended.stderr)


def roll_back(hosts: Hosts) -> None:
    for version in range(KEPT_DEPLOYS):
        deploy(hosts, 1, version)
    hosts.command("rollback", "shop", "1")
    require(hosts.command("exec", "shop", "web", "sh", "-c", "echo $V").stdout == "0\n", "the first version is not back")
    print(f"  rolled back by {KEPT_DEPLOYS - 1} deploys", flush=True)


def time_jobs(hosts: Hosts, url: str) -> None:
    deploy(hosts, 1, 0, job=f"wget -qO- --post-data=run {url}/job")
    # The first run may have waited for the deploy.
    arrival("/job")
    periods, delays = zip(*(divmod(arrival("/job"), JOB_PERIOD_S) for _ in range(JOB_RUNS)), strict=True)
    require([it - periods[0] for it in periods] == list(range(JOB_RUNS)), "a job was missed or repeated")
    print(f"  {JOB_RUNS} jobs ran {min(delays):.1f} to {max(delays):.1f} s after their times", flush=True)
    hosts.command("down", cwd=hosts.folder)


def lose_hosts(hosts: Hosts, url: str) -> None:
    add = [hosts.longshore, "--data-dir", str(hosts.folder / "1"), "notify", "add", "team"]
    subprocess.run(add, input=f"{url}/team", text=True, capture_output=True, check=True)
    leader = int(hosts.show("status")["leader"][1:])
    home, third = (number for number in hosts.numbers if number != leader)
    with ThreadPoolExecutor() as pool:
        deploying = pool.submit(deploy, hosts, home, 1, hook=f"wget -qO- --post-data=run {url}/migration; sleep 10")
        died = arrival("/migration")
        hosts.power_off(leader)
        deploying.result()
    print(f"  a dead leader was announced after {arrival('/team', f'p{leader}') - died:.0f} s", flush=True)
    require(requests["/migration"].empty(), "the migration ran twice")
    print("  the migration during its death ran once", flush=True)
    died = time.time()
    hosts.power_off(third)
    print(f"  the lost majority was announced after {arrival('/team', 'no-leader') - died:.0f} s", flush=True)


def check(hosts: Hosts) -> None:
    gateway = hosts.registry.partition(":")[0]
    server = ThreadingHTTPServer((gateway, 0), Witness)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://{gateway}:{server.server_port}"
    roll_back(hosts)
    time_jobs(hosts, url)
    lose_hosts(hosts, url)


if __name__ == "__main__":
    try:
        with running_hosts(sys.argv[1]) as started:
            check(started)
    except CheckError as error:
        sys.exit(str(error))
