"""Hosts with the application of app.py, and clients that reach it by name."""

import http.client
import json
import os
import shutil
import socket
import ssl
from pathlib import Path

import websocket

from checks import eventually, same
from hosts import SCRIPTS, Hosts

HERE = Path(__file__).parent


def in_time(took_s, target_s):
    """Only `scripts/bench` has the machine to itself, so only there a time can fail."""
    assert took_s <= target_s or "LONGSHORE_MEASURE" not in os.environ, f"{took_s:.3f} s is over the target of {target_s} s"
    return took_s


class Stage(Hosts):
    """The test has the address `outside`. Hosts resolve names only there."""

    def form(self):
        self.outside = self.registry.split(":")[0]
        self.roots = self.folder / "roots.crt"
        self.programs = self.folder / "programs"
        self.programs.mkdir()
        self.settings = {"LONGSHORE_PROXY_UPSTREAMS": f"{self.outside}:8053"}
        for name in ("dns", "address"):
            self.program(name, f'echo "$@" >{self.programs}/{name}.last')
            self.settings[f"LONGSHORE_INGRESS_{name.upper()}_COMMAND"] = str(self.programs / name)
        self.image = self.run(SCRIPTS / "app-images", "push", self.registry, "python").stdout.strip()
        (self.folder / "app").mkdir()
        shutil.copy(HERE / "app.py", self.folder / "app")
        self.trust(self.certificate("app/inner", "DNS:inner")[0].read_text())
        super().form()

    def program(self, name, script):
        (self.programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.programs / name).chmod(0o755)

    def certificate(self, file, names):
        """The paths of a self-signed one and its key."""
        chain, key = self.folder / f"{file}.crt", self.folder / f"{file}.key"
        options = (
            f"-subj /CN={chain.stem} -addext subjectAltName={names} -addext basicConstraints=CA:FALSE -out {chain} -keyout {key}"
        )
        self.run(*f"openssl req -x509 -nodes -newkey rsa:2048 {options}".split())
        return chain, key

    def trust(self, root):
        with open(self.roots, "a") as roots:
            roots.write(root)

    def trust_local_authority(self):
        self.trust(eventually(lambda: self.ask("ingress", "cert", "root")))

    def type(self, line, code=0, on=1):
        """All that `longshore LINE` prints."""
        ended = self.run(self.longshore, "--data-dir", self.folder / str(on), *line.split(), cwd=self.folder, code=code)
        return ended.stdout + ended.stderr

    def service(self, version="1", replicas=1, **extension):
        return {
            "image": self.image,
            "command": "python /app/app.py",
            "init": True,
            "restart": "always",
            "expose": [8000],
            "volumes": ["./app:/app:ro"],
            "environment": {"VERSION": version, "OUTSIDE": self.outside},
            "deploy": {"replicas": replicas, "update_config": {"monitor": "1s"}},
            "x-longshore": extension,
        }

    def up(self, project, services, options="", code=0, **more):
        (self.folder / f"{project}.yaml").write_text(json.dumps({"name": project, "services": services, **more}))
        return self.type(f"up -f {project}.yaml {options}", code)

    def names(self):
        return {it["name"]: it for it in eventually(lambda: self.show("ingress", "ls"))["names"]}

    def leader(self):
        return int(eventually(lambda: (self.show("status") or {}).get("leader"))[1:])

    def kill_node(self, number):
        self.nodes[number].kill()
        self.nodes[number].wait()

    def replace_proxies(self):
        """As a node of a newer release does."""
        for number in self.numbers:
            command = [*self.within(number), self.longshore, "proxy", "--data-dir", self.folder / str(number)]
            new = self.spawn(f"proxy-{number}", *command).pid
            eventually(lambda number=number, new=new: self.listeners(number, 443) == [new])

    def start_node(self, number, *words):
        super().start_node(number, *words, "--api-tls", f"{self.address(number)}:7443")

    def float(self):
        self.floating = self.outside.rpartition(".")[0] + ".200"
        self.type(f"ingress set --float {self.floating}")
        return self.floating

    def holders(self):
        return [
            it for it in self.numbers if f"{self.floating}/" in self.run(*self.within(it), "ip", "-br", "-4", "address").stdout
        ]

    def set_link(self, number, state):
        self.run("ip", "link", "set", Path(self.networks[number - 1]).name, state)

    def address(self, via):
        return via if isinstance(via, str) else self.addresses[via - 1]

    def curl(self, url, *options, via=1):
        """The status, the head and the body."""
        way = ["--noproxy", "*", "--connect-to", f"::{self.address(via)}:", "--cacert", self.roots]
        head, _, body = self.run("curl", "-sSi", "--max-time", "60", "--path-as-is", *way, *options, url).stdout.partition("\n\n")
        return int(head.split()[1]), head.lower(), body

    def status(self, *arguments, via=1):
        return self.curl(*arguments, via=via)[0]

    def seen(self, *arguments, via=1):
        """The request as the application got it."""
        status, head, body = self.curl(*arguments, via=via)
        assert status == 200, head
        return json.loads(body)

    def tls(self, name, via=1, limit_s=60, protocol="http/1.1"):
        context = ssl.create_default_context(cafile=self.roots)
        context.set_alpn_protocols([protocol])
        return context.wrap_socket(socket.create_connection((self.address(via), 443), limit_s), server_hostname=name)

    def connection(self, name, via=1, limit_s=60):
        """It connects again after `Connection: close`, and repeats no request."""
        connection = http.client.HTTPConnection(name)

        def connect():
            connection.sock = self.tls(name, via, limit_s)
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        connection.connect = connect
        return connection

    def websocket(self, name, via):
        # The header is that of Firefox.
        return websocket.create_connection(
            f"wss://{name}/socket", socket=self.tls(name, via), connection="Connection: keep-alive, Upgrade"
        )

    def serial(self, name, hosts=None, other_than=None, limit_s=60):
        """Waits until all hosts serve the same valid certificate."""

        def common():
            serials = {self.tls(name, via).getpeercert()["serialNumber"] for via in hosts or self.numbers}
            return len(serials) == 1 and other_than not in serials and serials.pop()

        return eventually(common, limit_s)


def ask(connection, path="/", body=None, **headers):
    """The status and the body of the answer."""
    connection.request("GET" if body is None else "POST", path, body, headers)
    answer = connection.getresponse()
    return answer.status, answer.read().decode()


def echoes(socket):
    socket.send("hello")
    same(socket.recv(), "hello")
