"""Hosts as the manual has them: with its names, addresses and paths, with Docker and Longshore installed, and without a fleet."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from checks import eventually
from hosts import SCRIPTS, Hosts, running_hosts, terminate
from image_hosts import at_once, get_json

HERE = Path(__file__).resolve().parent
ADDRESSES = {"ash": "10.0.0.1", "birch": "10.0.0.2", "cedar": "10.0.0.3", "dogwood": "10.0.0.4"}
# These would act on the machine that runs the test.
FORBIDDEN = ("reboot", "poweroff", "shutdown", "apt", "apt-get", "dpkg")
# Runs in new mount and UTS namespaces, and keeps them alive. Arguments: the host's name, its disk, and the lines for /etc/hosts.
BOOT = """
hostname "$1"
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system /run/etc/upper /run/etc/work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work /etc
echo "$1" >/etc/hostname
echo "$3" >/etc/hosts
mount --bind "$2/lib" /var/lib
mount --bind "$2/srv" /srv
mount --make-rshared /
echo booted
exec sleep infinity
"""


class Disks:
    """For each host, the files that outlive a boot, and a process that has them mounted as /var/lib and /srv."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.holders: dict[int, subprocess.Popen[bytes]] = {}

    def path(self, number: int) -> Path:
        return self.folder / f"disk-{number}"

    def namespaces(self, number: int) -> Path:
        return self.folder / f"host-{number}"

    def mount(self, number: int, name: str) -> None:
        for folder in ("lib", "srv/shop", "home"):
            (self.path(number) / folder).mkdir(parents=True, exist_ok=True)
        known = "\n".join(["127.0.0.1 localhost", *(f"{address} {host}" for host, address in ADDRESSES.items())])
        unshare = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--uts", "sh", "-ec", BOOT, "boot"]
        holder = subprocess.Popen([*unshare, name, self.path(number), known], stdout=subprocess.PIPE)
        assert holder.stdout and holder.stdout.readline() == b"booted\n", f"cannot make the namespaces of {name}"
        self.holders[number] = holder
        self.namespaces(number).symlink_to(f"/proc/{holder.pid}/ns")

    def unmount(self, number: int) -> None:
        if holder := self.holders.pop(number, None):
            holder.kill()
            holder.communicate()
            self.namespaces(number).unlink()


class Engines(Hosts):
    """Starts no node and no guard, because the pages do that."""

    def form(self) -> None:
        pass

    def start_guard(self, number: int) -> None:
        pass


class Machines:
    """No host has a default route. The test's registry stands in for Docker Hub."""

    def __init__(self, engines: Hosts, disks: Disks) -> None:
        self.engines = engines
        self.disks = disks
        self.numbers = dict(zip(ADDRESSES, engines.numbers, strict=False))
        self.programs = disks.folder / "bin"
        self._install()
        at_once(self._connect, self.numbers)

    def _install(self) -> None:
        self.programs.mkdir()
        (self.programs / "longshore").symlink_to(self.engines.longshore)
        for name in FORBIDDEN:
            (self.programs / name).symlink_to("/bin/false")
        (self.programs / "systemctl").write_text(f'#!/bin/sh\nexec {sys.executable} -SB {HERE}/systemctl.py "$@"\n')
        (self.programs / "systemctl").chmod(0o755)
        if compose := os.environ.get("LONGSHORE_TEST_COMPOSE"):
            (self.programs / "cli-plugins").mkdir()
            (self.programs / "cli-plugins/docker-compose").symlink_to(compose)

    def _connect(self, host: str) -> None:
        """Gives a host whose engine has just started its address, Docker's usual socket, and the mirror of Docker Hub."""
        number = self.numbers[host]
        folder = self.engines.host_folder(number)
        network = f"ip route del default && ip address add {ADDRESSES[host]}/24 dev eth0"
        self.engines.run(*self.shell(host, f"{network} && ln -s {folder}/docker.sock /run/docker.sock"))
        (folder / "daemon.json").write_text(json.dumps({"registry-mirrors": [f"http://{self.engines.registry}"]}))
        os.kill(self.engines.engine_process(number), signal.SIGHUP)
        eventually(lambda: get_json(folder / "docker.sock", "/info")["RegistryConfig"]["Mirrors"])

    def shell(self, host: str, script: str) -> list[str]:
        """The command that runs a script as root on a host, in /srv/shop."""
        number = self.numbers[host]
        namespaces = self.disks.namespaces(number)
        variables = {
            "PATH": f"{self.programs}:{os.environ['PATH']}",
            "HOME": self.disks.path(number) / "home",
            "USER": "root",
            "TERM": "xterm",
            "DOCKER_CONFIG": self.programs,
            # The default is the address of the interface with the default route.
            "LONGSHORE_ADVERTISE": ADDRESSES[host],
            "TEST_DOCKER_ROOT": self.engines.host_folder(number) / "data",
            "TEST_JOURNAL": self.engines.folder / f"{host}.log",
        }
        enter = [*self.engines.within(number), f"--mount={namespaces}/mnt", f"--uts={namespaces}/uts"]
        environment = ["env", "-i", "--chdir=/srv/shop", *(f"{name}={value}" for name, value in variables.items())]
        return [*enter, *environment, "bash", "--norc", "-o", "pipefail", "-c", script]

    def file(self, host: str, path: str) -> Path:
        """Where the test finds a file that the host has at this path from /srv/shop."""
        return self.disks.path(self.numbers[host]) / "srv/shop" / path

    def running(self) -> list[str]:
        return [host for host, number in self.numbers.items() if number in self.disks.holders]

    def publish(self, *names: str) -> None:
        """Publishes images of `scripts/app-images`, such as `nginx`, under their names on Docker Hub."""
        self.engines.run(SCRIPTS / "app-images", "push", self.engines.registry, *names)

    def publish_script(self, name: str, script: str) -> None:
        """Publishes a busybox that runs a script, under a name such as `library/nginx:1.27`."""
        base = f"{self.engines.registry}/longshore/small:1"
        image = f"{self.engines.registry}/{name}"
        command = f"CMD {json.dumps(['sh', '-c', script])}"
        self.engines.docker(1, "create", "--name", "made", base)
        self.engines.docker(1, "commit", "--change", command, "made", image)
        self.engines.docker(1, "push", image)
        self.engines.docker(1, "rm", "made")
        self.engines.docker(1, "rmi", image, base)

    def set_registry(self, is_up: bool) -> None:
        self.engines.run(SCRIPTS / "docker-hosts", "start" if is_up else "stop", "registry", "--dir", self.engines.folder / "h")

    def power_off(self, host: str) -> None:
        self.engines.power_off(self.numbers[host])
        self.disks.unmount(self.numbers[host])

    def shut_down(self, host: str) -> None:
        """In the order of systemd."""
        number = self.numbers[host]
        self.engines.run(*self.shell(host, "systemctl stop longshore longshore-guard"))
        terminate([*self.engines.proxies(number), self.engines.engine_process(number)], f"a daemon of {host}")
        self.power_off(host)

    def power_on(self, host: str) -> None:
        number = self.numbers[host]
        self.disks.mount(number, host)
        self.engines.start_engine(number)
        self._connect(host)
        if (self.disks.path(number) / "lib/longshore/identity.json").exists():
            self.engines.run(*self.shell(host, "systemctl start longshore"))

    def reboot(self, host: str) -> None:
        self.shut_down(host)
        self.power_on(host)

    def replace(self, lost: str, new: str) -> None:
        """Cuts the power of a host for good, and starts one with empty disks. The two names may be the same."""
        self.power_off(lost)
        number = self.numbers.pop(lost)
        shutil.rmtree(self.disks.path(number))
        shutil.rmtree(self.engines.host_folder(number) / "data")
        self.numbers[new] = number
        self.power_on(new)


@contextlib.contextmanager
def running_machines(longshore: str, count: int) -> Iterator[Machines]:
    with tempfile.TemporaryDirectory(prefix="longshore-manual-") as folder:
        disks = Disks(Path(folder))
        os.environ["LONGSHORE_TEST_NAMESPACES"] = folder
        try:
            for number, name in zip(range(1, count + 1), ADDRESSES, strict=False):
                disks.mount(number, name)
            with running_hosts(longshore, count, kind=Engines) as engines:
                yield Machines(engines, disks)
        finally:
            for number in list(disks.holders):
                disks.unmount(number)
