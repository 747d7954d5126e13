"""Hosts that cannot mirror. Each lack is named with its remedy, the project runs on, and the remedy works."""

import contextlib
import os
import signal
import socket
import socketserver
import subprocess
import threading
import time

from checks import eventually, same, says
from compose_project import project_on
from faults import delayed, full_disk
from hosts import terminate
from image_hosts import at_once
from mirror_hosts import LateHosts

# With a third host, the fleet would take that one.
HOSTS = 2
KIND = LateHosts
# Enough for Docker and the node, and too little for an image.
SPARE_BYTES = 1 << 30


class RootlessEngine(socketserver.ThreadingUnixStreamServer):
    """A socket that leads to an engine, and makes its `info` say `rootless`."""

    daemon_threads = True
    # They have one length, so the framing of HTTP stays right.
    REAL, CLAIMED = b"name=seccomp,profile=builtin", b'name=rootless","name=seccomp'

    def __init__(self, path, engine):
        super().__init__(str(path), socketserver.BaseRequestHandler)
        self.engine = engine
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, client_address):
        def copy(ends):
            source, target = ends
            with contextlib.suppress(OSError):
                while piece := source.recv(1 << 20):
                    target.sendall(piece.replace(self.REAL, self.CLAIMED))
                target.shutdown(socket.SHUT_WR)

        with socket.socket(socket.AF_UNIX) as engine:
            engine.connect(self.engine)
            at_once(copy, [(request, engine), (engine, request)])


def restart_node(hosts, number):
    hosts.stop_node(number)
    hosts.start_node(number, "run")
    eventually(lambda: hosts.is_listening(number))
    hosts.until_all_are_alive()


@contextlib.contextmanager
def rootless(hosts, number):
    real = hosts.engines[number - 1]
    path = hosts.folder / f"rootless-{number}.sock"
    with RootlessEngine(path, real.removeprefix("unix://")) as server:
        hosts.engines[number - 1] = f"unix://{path}"
        restart_node(hosts, number)
        hosts.engines[number - 1] = real
        try:
            yield
        finally:
            restart_node(hosts, number)
            server.shutdown()


@contextlib.contextmanager
def without_fuse(hosts, number):
    """Only in the mount namespace of the node's unit."""
    node = hosts.nodes[number].pid
    assert os.readlink(f"/proc/{node}/ns/mnt") != os.readlink("/proc/self/ns/mnt")
    enter = ["nsenter", "--mount", f"--target={node}"]
    hosts.run(*enter, "sh", "-ec", "mount -t tmpfs none /dev; mknod /dev/null c 1 3; mknod /dev/urandom c 1 9")
    try:
        yield
    finally:
        hosts.run(*enter, "umount", "--lazy", "/dev")


def require_named_and_cured(hosts, name, lack, *parts):
    """First the home has the lack, and then the only host that could be the mirror."""
    hosts.join()
    with project_on(hosts, name) as project:
        project.settings = {}
        project.up(on=1)
        project.write_some()
        eventually(lambda: project.mirror_view()["home"])
        containers = project.containers()
        project.settings = {"mirror": True}
        with project.losing_nothing():
            for number in hosts.numbers:
                with lack(hosts, number):
                    says(project.up(code=1), f"p{number}: ", *parts, "nothing was changed")
                    same(project.mirror_view()["state"], "off")
                    same(hosts.copies_on(number), [])
            same(project.containers(), containers)
            project.up()
        project.until_mirrored()


def check_one_host_waits_for_a_second(hosts):
    with project_on(hosts, "alone") as project:
        says(project.up(on=1), "second host")
        says(project.until("waiting")["summary"], "second host")
        same(hosts.copies_on(1), [])
        with project.losing_nothing():
            hosts.join()
            project.until_mirrored()


def check_missing_fuse(hosts):
    require_named_and_cured(hosts, "fuse", without_fuse, "/dev/fuse is missing", "modprobe fuse")


def check_host_without_fuse_is_named_by_doctor_and_status(hosts):
    hosts.join()
    with project_on(hosts, "later") as project:
        project.start(on=1)
        with project.losing_nothing(), without_fuse(hosts, 2):
            terminate(hosts.keepers(2), "the keeper")
            eventually(lambda: "modprobe fuse" in project.mirror_view()["summary"])
            for command in ("status", "doctor"):
                says(hosts.attempt_on(1, command).stdout, "/dev/fuse is missing")
        project.until_mirrored()


def check_rootless_docker(hosts):
    require_named_and_cured(hosts, "rootless", rootless, "rootless Docker", "run Docker as root")


def check_too_little_space(hosts):
    def lack(hosts, number):
        return full_disk(hosts, number, SPARE_BYTES)

    require_named_and_cured(hosts, "space", lack, "free some space")


def check_round_trip_of_80_ms(hosts):
    hosts.join()
    with project_on(hosts, "far") as project, delayed(hosts, 2, delay_s=0.08):
        began = time.monotonic()
        says(project.up(on=1), "round trip")
        assert project.until_mirrored()["round_trip_us"] >= 80_000
        took_s = time.monotonic() - began
        with project.losing_nothing():
            project.until_written(20)
        same(project.mirror_view()["state"], "mirrored")
        fastest_s = min(write.acknowledged - write.began for write in project.writes())
        assert fastest_s >= 0.08, "a sync has not waited for the mirror"
    return f"mirrored after {took_s:.1f} s; the fastest upload took {fastest_s:.2f} s"


def check_ctrl_c_while_the_line_is_added(hosts):
    hosts.join()
    moments = {
        "early": lambda project: project.mirror_view()["state"] != "off",
        "filling": lambda project: hosts.copies_on(1),
        "copying": lambda project: hosts.copies_on(2),
    }
    for name, has_come in moments.items():
        with project_on(hosts, name) as project:
            project.settings = {}
            project.up(on=1)
            project.settings = {"mirror": True}
            project.write_file()
            with project.losing_nothing():
                with subprocess.Popen(project.command("up"), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as up:
                    eventually(lambda project=project, has_come=has_come: has_come(project))
                    up.send_signal(signal.SIGINT)
                    hosts.note(f"Ctrl-C: {up.communicate(timeout=60)[0]}")
                project.until_written()
                project.up()
                project.until_mirrored()
            same(len(hosts.copies_on(1) + hosts.copies_on(2)), 2)
