"""Slow clients, and services that do not answer."""

import contextlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from stage import ask, in_time

from checks import eventually, same, says
from hosts import seconds

NAME = "shop.test"


def set_up(stage):
    stage.run("htpasswd", "-cbB", "-C", "12", stage.folder / "staff", "a", "b")
    web = stage.service(routes=[{"domain": NAME}, {"domain": NAME, "path": "/staff", "basic_auth": "staff"}])
    stage.up("shop", {"web": web}, f"--on p{stage.numbers[-1]}", secrets={"staff": {"file": "staff"}})
    stage.trust_local_authority()
    stage.serial(NAME)


def until_closed(client):
    with contextlib.suppress(ConnectionError):
        while client.recv(4096):
            pass


def check_5000_stalled_heads_end(stage):
    clients = []
    for port, start in [(80, b"GET / HTTP/1.1\r\nHost: s"), (443, b"\x16\x03")] * 2500:
        clients.append(socket.create_connection((stage.address(1), port), 15))
        clients[-1].sendall(start)
    began = time.monotonic()
    stage.seen(f"https://{NAME}")
    for client in clients:
        until_closed(client)
    return f"after {in_time(time.monotonic() - began, 10.5):.1f} s"


def check_password_is_hashed_once(stage):
    connection = stage.connection(NAME)
    first, *later = (seconds(lambda: same(ask(connection, "/staff", Authorization="Basic YTpi")[0], 200)) for _ in range(21))
    assert sum(later) < 5 * first
    return f"{first * 1000:.0f} ms, then {sum(later) * 50:.1f} ms"


def check_upload_of_five_minutes_succeeds_and_stalled_clients_end(stage):
    def slowly():
        for _ in range(30):
            time.sleep(10)
            yield b"x"

    def stall(rest):
        client = stage.tls(NAME, limit_s=130)
        client.sendall(b"POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 2\r\n\r\n" + rest)
        return seconds(lambda: until_closed(client))

    with ThreadPoolExecutor() as pool:
        ends = pool.map(stall, [b"x", b"xx"])
        says(ask(stage.connection(NAME), "/", slowly())[1], '"bytes": 30')
    return "a body after {:.0f} s, an idle connection after {:.0f} s".format(*ends)


def check_wrong_port_is_named_until_it_is_corrected(stage):
    says(stage.up("shop", {"web": stage.service(domain=NAME, port=81)}, code=1), "rolled back", "does not listen on port 81")

    # A first deploy has nothing to return to.
    stage.up("typo", {"web": stage.service(domain="typo.test", port=81)})
    stage.serial("typo.test")
    same(stage.status("https://typo.test"), 503)
    eventually(lambda: "web does not listen on port 81" in stage.ask("health"))
    says(stage.type("ls typo"), "port: NUMBER")
    says(stage.up("typo", {"web": stage.service()}, "--dry-run"), "stops serving typo.test")
    stage.up("typo", {"web": stage.service(domain="typo.test", port=8000)})
    eventually(lambda: "does not listen" not in stage.ask("health"))


def check_service_without_a_container_has_a_page(stage):
    stage.type("stop shop web")
    _, head, page = stage.curl(f"https://{NAME}")
    says(head + page, "503", "retry-after", "refresh")
