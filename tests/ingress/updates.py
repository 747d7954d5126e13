"""Updates, canaries and scaling under load."""

import contextlib
import http.client
import itertools
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from stage import ask

from checks import eventually, same, says

NAME = "shop.test"
CANARY = {"steps": [5, 25], "each": "20s", "max_errors": "2%"}


def deploy(stage, version, code=0, **more):
    return stage.up("shop", {"web": stage.service(version, 2, domain=NAME, **more)}, code=code)


def set_up(stage):
    deploy(stage, "1")
    stage.trust_local_authority()
    stage.serial(NAME)


@contextlib.contextmanager
def load(stage, clients, rate, path="/"):
    """Counts the outcomes. Every fourth request is a POST, and a connection carries 50."""
    done, outcomes = threading.Event(), Counter()

    def client(number):
        connection, began = stage.connection(NAME, number % len(stage.numbers) + 1), time.monotonic()
        for turn in itertools.count():
            if done.wait(began + (turn * clients + number) / rate - time.monotonic()):
                return
            try:
                yield ask(connection, path, None if (turn + number) % 4 else b"order")[0]
            except (OSError, http.client.HTTPException) as error:
                yield f"{time.strftime('%X')} {error!r}"
                connection.close()
            if (turn + number) % 50 == 0:
                connection.close()

    with ThreadPoolExecutor(clients) as pool:
        counted = pool.map(Counter, map(client, range(clients)))
        try:
            yield outcomes
        finally:
            done.set()
    outcomes += sum(counted, Counter())


def check_no_request_fails_during_any_change(stage):
    began = time.monotonic()
    with load(stage, 12, 0.6, "/sleep/20") as slow, load(stage, 40, 1000) as quick:
        time.sleep(5)
        deploy(stage, "2")
        stage.type("rollback shop")
        stage.type(f"ingress cert renew {NAME}")
        stage.upgrade(stage.longshore)
        stage.replace_proxies()
        stage.type("restart shop web")
        took = time.monotonic() - began
    assert set(quick) == set(slow) == {200}, (quick, slow)
    return f"{quick.total()} at {quick.total() / took:.0f} a second, and {slow.total()} of 20 s"


def check_faulty_version_ends_at_the_first_step_of_its_canary(stage):
    with load(stage, 30, 600) as outcomes:
        says(deploy(stage, "faulty", 1, canary=CANARY), "step 1 of its canary", "rolled back")
    same(set(outcomes), {200, 500})
    same(stage.seen(f"https://{NAME}")["version"], "1")
    return f"{outcomes[500]} of {outcomes.total()} requests have failed"


def check_faults_of_clients_fail_no_canary(stage):
    faults = [b"Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\nwrong\r\n", b"Content-Length: 100\r\n\r\nshort", b"\r\n"]
    with ThreadPoolExecutor() as pool:
        deployed = pool.submit(deploy, stage, "3", canary={"steps": [90], "each": "10s"})
        for via, rest in itertools.cycle(itertools.product(stage.numbers, faults)):
            with stage.tls(NAME, via) as socket:
                socket.sendall(b"POST /sleep/0.1 HTTP/1.1\r\nHost: shop.test\r\n" + rest)
                time.sleep(0.02)
            if deployed.done():
                break
    says(deployed.result(), "90 %")


def check_streams_end_with_their_container(stage):
    socket, connection = stage.websocket(NAME, 1), stage.connection(NAME)
    connection.request("GET", "/events")
    events, began = connection.getresponse(), time.monotonic()
    deploy(stage, "4")
    says(events.read().decode(), "data:")
    same(socket.sock.recv(1), b"")
    return f"the update took {time.monotonic() - began:.0f} s"


def check_service_scales_by_requests_and_a_deploy_keeps_that(stage):
    def ready():
        return stage.project("shop")["services"][0]["ready"]

    scale = {"min": 2, "max": 4, "requests": 20}
    deploy(stage, "4", scale=scale)
    with load(stage, 6, 100) as outcomes:
        eventually(lambda: ready() == 4, 180)
        deploy(stage, "5", scale=scale)
        same(ready(), 4)
        stage.type("scale set shop-web --min 1 --max 3 --requests 20")
        eventually(lambda: ready() == 3)
    same(set(outcomes), {200})
    says(stage.type("scale ls"), "shop-web")
