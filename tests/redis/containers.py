"""Projects whose containers have this machine's programs, the frameworks, and this folder."""

import json
import os
from pathlib import Path

from checks import eventually
from image_hosts import service

HERE, FRAMEWORKS = Path(__file__).resolve().parent, os.environ["LONGSHORE_TEST_FRAMEWORKS"]
PYTHON = f"{FRAMEWORKS}/bin/python"
MOUNTED = ["/usr", "/lib", "/lib64", "/etc/php", "/etc/alternatives", FRAMEWORKS, HERE]
# No registry has this image.
CACHE = {"image": "redis:7", "x-longshore": {"cache": True}}


def client(hosts, replicas=1, **keys):
    if not hasattr(hosts, "shell"):
        hosts.shell = hosts.publish("shell:1", "1").name
    mounts = [f"{it}:{it}:ro" for it in MOUNTED if os.path.exists(it)] + keys.pop("volumes", [])
    variables = {"NODE_PATH": f"{FRAMEWORKS}/node_modules", "PYTHONDONTWRITEBYTECODE": "1"}
    usual = service(replicas, image=hosts.shell, volumes=mounts, environment=variables, tmpfs=["/tmp"])
    return {name: it for name, it in usual.items() if name != "network_mode"} | keys


def up(hosts, project, services, code=0, **top):
    (file := hosts.files / f"{project}.yaml").write_text(json.dumps({"name": project, "services": services, **top}, indent=1))
    return hosts.type(f"up -f {file}", code)


def inside(hosts, number, project, name):
    """The words before a command that runs in a container."""
    return ["docker", "--host", hosts.engines[number - 1], "exec", eventually(lambda: hosts.running(number, project, name))[0]]


def ask(hosts, project, line, number=None, name="web"):
    """What `redis-cli` prints in a container."""
    number = number or eventually(lambda: next((it for it in hosts.alive() if hosts.running(it, project, name)), None))
    ended = hosts.attempt(
        *inside(hosts, number, project, name), "redis-cli", "--no-auth-warning", "-h", "redis", *line.split(), limit_s=30
    )
    return (ended.stdout + ended.stderr).strip()
