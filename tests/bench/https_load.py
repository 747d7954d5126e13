"""A small site behind the ingress, and clients that load it."""

import json
import os
import re
from pathlib import Path

from applications import wait_for
from hosts import Hosts, require

NAME = "shop.test"
ROUND_S = 4
BACKEND = f"""events {{ worker_connections 4096; }}
http {{ access_log off; keepalive_requests 10000000; server {{ return 200 {"x" * 1024}; }} }}"""


def deploy(hosts: Hosts, project: str, names: list[str]) -> None:
    web = {
        "image": f"{hosts.registry}/library/nginx:1",
        "configs": [{"source": "nginx", "target": "/etc/nginx/nginx.conf"}],
        "deploy": {"update_config": {"monitor": "1s"}},
        "x-longshore": {"routes": [{"domain": name} for name in names]},
    }
    file = {"name": project, "services": {"web": web}, "configs": {"nginx": {"content": BACKEND}}}
    (hosts.folder / "compose.yaml").write_text(json.dumps(file))
    hosts.command("up", "--on", "p1", cwd=hosts.folder)
    wait_for("certificates", lambda: all(it["tls"] == "valid" for it in hosts.show("ingress", "ls")["names"]))


def proxy_of(hosts: Hosts, number: int) -> int:
    return hosts.listeners(number, 443)[0]


def processor_s(pids: list[int]) -> float:
    ticks = (int(it) for pid in pids for it in Path(f"/proc/{pid}/stat").read_text().split()[13:15])
    return sum(ticks) / os.sysconf("SC_CLK_TCK")


def answered(hosts: Hosts, client: str, address: str) -> int:
    if client == "wrk":
        said = hosts.run("wrk", "-t1", "-c64", f"-d{ROUND_S}", "-H", f"Host: {NAME}", f"https://{address}/").stdout
        require("Non-2xx" not in said and "errors" not in said, said)
    else:
        said = hosts.run("h2load", "-c8", "-m8", f"-D{ROUND_S}", f"--connect-to={address}", f"https://{NAME}/").stdout
        require(" 0 failed" in said and "protocol: h2" in said, said)
    return int(re.findall(r"(\d+) (?:requests in|succeeded)", said)[0])
