"""`longshore forward` to a private service whose image has no shell. The service is on p2, and commands ask p1."""

import contextlib
import hashlib
import json
import os
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from checks import eventually, same, says
from image_hosts import at_once
from layers import MIB, tar_of, write_layer

ECHO, COUNT, CLOSE_FIRST, RESET, UNUSED = range(7000, 7005)
USAGE, DENIED, INTERRUPTED = 2, 3, 130
# Of one command, and of one user on a node.
LIMIT = 64
WAIT_S = 60


def deploy(hosts, project, version="1", **keys):
    db = {"image": hosts.server_image, "command": ["/server"], "environment": {"VERSION": version}}
    db |= {"deploy": {"update_config": {"monitor": "200ms"}}} | (keys or {"networks": ["back"]})
    file = hosts.files / project / "compose.yaml"
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps({"services": {"db": db}, "networks": {"back": {"internal": True}}}))
    hosts.command("up", "--on", "p2", cwd=file.parent)


def set_up(hosts):
    hosts.run("cc", "-static", "-o", hosts.files / "server", Path(__file__).with_name("server.c"))
    layer = write_layer(hosts.files, tar_of({"server": (hosts.files / "server").read_bytes()}))
    hosts.server_image = hosts.publish("server:1", "1", layer).name
    deploy(hosts, "shop")
    users = {"ada": "operator --session shop", "eve": "operator --session blog", "vic": "viewer"}
    for user, role in users.items():
        hosts.type(f"access user add {user} --role {role}")
        hosts.type(f"access token create {user} --out {hosts.files / user}")


@contextlib.contextmanager
def forwarding(hosts, line, node=1, cwd=None, **variables):
    """Yields the command, with the local address of each of its ports in `addresses`."""
    place = ["--data-dir", hosts.folder / str(node)] if node else []
    with subprocess.Popen(
        [hosts.longshore, *place, "forward", *line.split()],
        cwd=cwd,
        env=hosts.variables | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as command:
        try:
            command.addresses = []
            for _ in range(line.count(":")):
                printed = command.stdout.readline()
                assert printed, command.stderr.read()
                ip, port = printed.split()[0].split(":")
                command.addresses.append((ip, int(port)))
            same(command.stderr.readline(), "forwarding until Ctrl-C\n")
            yield command
        finally:
            command.terminate()


def connect(address):
    return socket.create_connection(address, WAIT_S)


def read_all(connection):
    with connection.makefile("rb") as file:
        return file.read()


def exchange(address, request):
    """Sends all of it, closes that direction, and returns the whole reply."""

    def send():
        connection.sendall(request)
        connection.shutdown(socket.SHUT_WR)

    with connect(address) as connection, ThreadPoolExecutor() as pool:
        pool.submit(send)
        return read_all(connection)


def is_reset(address):
    try:
        with connect(address) as connection:
            connection.sendall(b"x")
            read_all(connection)
    except (ConnectionResetError, BrokenPipeError):
        return True
    return False


def echoes(connection):
    connection.sendall(b"x")
    return connection.recv(1) == b"x"


def check_each_direction_closes_on_its_own(hosts):
    for node in (1, 2):
        with forwarding(hosts, f"db :{COUNT} :{CLOSE_FIRST}", node, cwd=hosts.files / "shop") as command:
            count, close_first = command.addresses
            same(count[0], "127.0.0.1")
            same(exchange(count, bytes(100_000)), b"1 100000")
            same(exchange(count, b""), b"1 0")
            with connect(close_first) as connection:
                same(read_all(connection), b"go")
                connection.sendall(bytes(node))
            eventually(lambda node=node: f"read {node} after closing" in hosts.type("logs shop db"))
            command.send_signal(signal.SIGINT)
            same((command.wait(WAIT_S), command.stderr.read()), (INTERRUPTED, ""))


def check_large_transfer_arrives_unchanged(hosts):
    data = os.urandom(128 * MIB)
    with forwarding(hosts, f"shop db :{ECHO}") as command:
        began = time.monotonic()
        same(hashlib.sha256(exchange(command.addresses[0], data)).digest(), hashlib.sha256(data).digest())
        took = time.monotonic() - began
        status = Path(f"/proc/{command.pid}/status").read_text()
        peak_mib = int(status.split("VmHWM:")[1].split()[0]) // 1024
        assert peak_mib < 100, peak_mib
    return f"{128 / took:.0f} MiB/s in each direction, with {peak_mib} MiB of memory"


def check_failures_reset_the_connection_and_say_why(hosts):
    with forwarding(hosts, f"shop db :{UNUSED} :{RESET} :{COUNT}") as command:
        unused, reset, count = command.addresses
        assert is_reset(unused)
        says(command.stderr.readline(), f"nothing listens on port {UNUSED}")
        assert is_reset(reset)
        says(command.stderr.readline(), "the connection broke")
        same(exchange(count, b"abc"), b"1 3")
        says(hosts.type(f"forward shop db {count[1]}:{COUNT}", 1), "cannot listen", f":{COUNT} for any free port")


def check_mistakes_are_named(hosts):
    says(hosts.type("forward shop db 53/udp", USAGE), "is not a TCP port")
    says(hosts.type("forward shop 5432", USAGE), "name its service")
    says(hosts.type("forward shop cache 5432", 1), 'no service "cache"')
    says(hosts.type("forward shopp db 5432", 1), 'no project "shopp"')
    says(hosts.type("forward nothing 5432", 1), 'no container "nothing"')


def check_container_in_the_network_of_its_host_is_refused(hosts):
    deploy(hosts, "agent", network_mode="host")
    with forwarding(hosts, f"agent db :{ECHO}") as command:
        assert is_reset(command.addresses[0])
        says(command.stderr.readline(), "no address of its own")


def check_connections_are_bounded(hosts):
    with contextlib.ExitStack() as stack:
        first, second = (stack.enter_context(forwarding(hosts, f"shop db :{ECHO}")) for _ in range(2))
        held = [stack.enter_context(connect(first.addresses[0])) for _ in range(LIMIT)]
        assert all(at_once(echoes, held))
        assert is_reset(second.addresses[0])
        says(second.stderr.readline(), f"already forwards {LIMIT} connections for you")
        hosts.type("logs shop db")
        with forwarding(hosts, f"shop db :{ECHO}", LONGSHORE_TOKEN_FILE=str(hosts.files / "ada")) as of_another_user:
            same(exchange(of_another_user.addresses[0], b"x"), b"x")

        # The command's next connection waits for the end of another.
        waiting = stack.enter_context(connect(first.addresses[0]))
        waiting.sendall(b"x")
        waiting.settimeout(1)
        with contextlib.suppress(TimeoutError):
            raise AssertionError(f"a connection above the limit got {waiting.recv(1)}")
        for connection in held:
            connection.close()
        waiting.settimeout(WAIT_S)
        same(waiting.recv(1), b"x")


def check_rights_are_those_of_exec_over_tls(hosts):
    def as_user(user):
        return {"LONGSHORE_HOST": f"https://{hosts.addresses[0]}:7443", "LONGSHORE_TOKEN_FILE": str(hosts.files / user)}

    for user in ("eve", "vic"):
        settings = [f"{name}={value}" for name, value in as_user(user).items()]
        for line in (f"forward shop db :{ECHO}", "exec shop db /server"):
            hosts.run("env", *settings, hosts.longshore, *line.split(), code=DENIED)

    with forwarding(hosts, f"shop db :{ECHO}", None, **as_user("ada")) as command, connect(command.addresses[0]) as connection:
        assert echoes(connection)
        eventually(lambda: "keepalive" in hosts.run(*hosts.within(1), "ss", "-Htno", "sport = 7443").stdout)
        eventually(lambda: f"ada ran forward:{ECHO} in container shop-db" in hosts.type("audit ls"))
        [token] = [line.split()[0] for line in hosts.type("access token ls").splitlines() if " ada " in line]
        hosts.type(f"access token revoke {token}")
        same(command.wait(WAIT_S), DENIED)


def check_context_over_ssh(hosts):
    home = hosts.folder / "ssh"
    home.mkdir()
    Path("/run/sshd").mkdir(exist_ok=True)
    for name in ("key", "host"):
        hosts.run("ssh-keygen", "-qt", "ed25519", "-N", "", "-f", home / name)
    settings = [f"ListenAddress {hosts.addresses[0]}", f"HostKey {home}/host", f"AuthorizedKeysFile {home}/key.pub"]
    (home / "sshd").write_text("\n".join([*settings, "StrictModes no", "PidFile none", "AuthenticationMethods publickey"]))
    hosts.spawn("sshd", *hosts.within(1), "/usr/sbin/sshd", "-D", "-f", home / "sshd")
    eventually(lambda: hosts.listeners(1, 22))
    options = f"-F /dev/null -i {home}/key -o UserKnownHostsFile={home}/known -o StrictHostKeyChecking=accept-new"
    (home / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh {options} "$@"\n')
    (home / "ssh").chmod(0o755)

    laptop = {"XDG_CONFIG_HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}"}
    address = f"ssh://root@{hosts.addresses[0]}{hosts.folder}/1/longshore.sock"
    hosts.run("env", *(f"{name}={value}" for name, value in laptop.items()), hosts.longshore, "context", "add", "prod", address)
    with forwarding(hosts, f"shop db :{COUNT}", None, **laptop) as command:
        replies = at_once(lambda size: exchange(command.addresses[0], bytes(size)), range(MIB, MIB + 16))
        same(replies, [f"1 {size}".encode() for size in range(MIB, MIB + 16)])


def check_forward_outlasts_a_deploy(hosts):
    with forwarding(hosts, f"shop db :{COUNT}") as command:
        same(exchange(command.addresses[0], b"a"), b"1 1")
        deploy(hosts, "shop", "2")
        same(exchange(command.addresses[0], b"a"), b"2 1")
