"""Routes, protocols and the checks of clients. The containers are on the last host, so the first one forwards."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import h2.connection
import h2.events
from stage import ask, echoes, in_time

from checks import eventually, same, says

SHOP = "https://shop.test"
FORGED = ["-H", "X-Forwarded-For: 192.0.2.1", "-H", "X_Real_IP: 192.0.2.1", "-H", "Forwarded: for=192.0.2.1"]


def deploy(stage, *more):
    gate = {"url": "http://api:8000/verify", "headers": ["Remote-User"]}
    routes = [
        {"domain": "shop.test"},
        {"domain": "shop.test", "path": "/admin", "allow": ["192.0.2.0/24"]},
        {"domain": "shop.test", "path": "/small", "max_body": "1k"},
        {"domain": "shop.test", "path": "/staff", "basic_auth": "staff"},
        {"domain": "shop.test", "path": "/wiki", "forward_auth": gate},
        {"domain": "shop.test", "path": "/secure", "port": 8443, "protocol": "https"},
        {"domain": "shop.test", "path": "/Echo", "port": 9000, "protocol": "h2c"},
        {"domain": "office.test", "allow": ["192.0.2.0/24"]},
        {"domain": "www.shop.test", "redirect": "shop.test"},
        {"domain": "plain.test", "tls": "off"},
    ]
    api = stage.service("api", routes=[{"domain": "shop.test", "path": "/api", "strip": True}, {"domain": "*.shop.test"}])
    services = {"web": stage.service(routes=[*routes, *more]), "api": api}
    return stage.up("shop", services, f"--on p{stage.numbers[-1]}", secrets={"staff": {"file": "staff"}})


def set_up(stage):
    stage.run("htpasswd", "-cbB", "-C", "10", stage.folder / "staff", "clerk", "pässword")
    says(deploy(stage), "https://shop.test/api", "http://plain.test", "longshore ingress cert root")
    stage.trust_local_authority()
    for name in ("shop.test", "www.shop.test", "any.shop.test"):
        stage.serial(name)


def check_every_host_routes_by_name_and_path(stage):
    for via in stage.numbers:
        for options in (["--http1.1", "--tls-max", "1.2"], ["--http2"]):
            for url, expected in {
                f"{SHOP}/a%2Fb?c=%20": ("1", "/a%2Fb?c=%20"),
                f"{SHOP}/api/users": ("api", "/users"),
                f"{SHOP}/apiary": ("1", "/apiary"),
                f"{SHOP}/secure": ("1", "/secure"),
                "https://ANY.shop.test/": ("api", "/"),
                "http://plain.test/.well-known/acme-challenge/x": ("1", "/.well-known/acme-challenge/x"),
            }.items():
                seen = stage.seen(url, *options, via=via)
                same((seen["version"], seen["path"]), expected)
    says(stage.curl("http://shop.test/a?b")[1], "308", "location: https://shop.test/a?b")
    says(stage.curl("https://www.shop.test/a")[1], "http/2 308", "location: https://shop.test/a")
    same(stage.status("https://a.b.shop.test/", "-k"), 404)
    same(stage.status(f"https://{stage.address(1)}/.well-known/longshore/up", "-k", "--http1.1", "-H", "Host:"), 200)


def check_no_spelling_of_a_path_skips_a_check(stage):
    for path in ("/admin", "/admin/", "/x/../admin", "//admin", "/%61dmin", "/x/%2e%2e/admin", "/./admin", "/admin%2Fx"):
        assert stage.status(SHOP + path) in (400, 403), path


def check_names_on_one_connection_keep_their_services_and_checks(stage):
    connection = stage.connection("shop.test")
    says(ask(connection)[1], '"version": "1"')
    says(ask(connection, Host="any.shop.test")[1], '"version": "api"')
    same(ask(connection, Host="office.test")[0], 403)


def check_only_a_trusted_proxy_names_the_client(stage):
    seen = stage.seen(SHOP, *FORGED)
    same((seen["x-forwarded-for"], seen["x-forwarded-proto"], "192.0.2.1" in str(seen)), ([stage.outside], ["https"], False))
    same(stage.status(f"{SHOP}/admin", *FORGED), 403)
    same(stage.status("http://shop.test", "-H", "X-Forwarded-Proto: https"), 308)
    stage.type(f"ingress set --trust {stage.outside}")
    eventually(lambda: stage.status(f"{SHOP}/admin", *FORGED) == 200)
    same(stage.status(f"{SHOP}/admin", "-H", "X-Forwarded-For: 192.0.2.1, 203.0.113.7"), 403)
    same(stage.seen("http://shop.test", "-H", "X-Forwarded-Proto: https")["x-forwarded-proto"], ["https"])


def check_passwords_and_gates(stage):
    logins = ("clerk:wrong", "clerk:pässword", "clerk:wrong", "other:pässword", "clerk:pässword")
    same([stage.status(f"{SHOP}/staff", "-u", it) for it in logins], [401, 200, 401, 401, 200])
    says(stage.curl(f"{SHOP}/wiki", "-H", "Remote-User: admin")[1], "302", "location: /login")
    seen = stage.seen(f"{SHOP}/wiki?a", "-b", "user=known", "-H", "Remote-User: admin", "-d", "text")
    same((seen["remote-user"], seen["bytes"]), (["known for /wiki?a"], 4))


def check_sizes_of_heads_and_bodies(stage):
    seen = stage.seen(SHOP, "-H", "Cookie: a=1", "-H", "Cookie: b=2", "-H", f"Large: {'x' * 40960}")
    same((seen["cookie"], len(seen["large"][0])), (["a=1; b=2"], 40960))
    same(stage.status(SHOP, "--http1.1", "-H", f"Large: {'x' * 70000}"), 431)
    for options in ([], ["--http1.1"], ["--http1.1", "-H", "Transfer-Encoding: chunked"]):
        same([stage.status(f"{SHOP}/small", "-d", "x" * size, *options) for size in (1024, 1025)], [200, 413])
    (stage.folder / "large").write_bytes(bytes(5_000_000))
    same([stage.status(SHOP + path, "--data-binary", f"@{stage.folder}/large") for path in ("/small", "/staff")], [413, 401])
    same(ask(stage.connection("shop.test"), "/small", bytes(20_000_000))[0], 413)
    says(ask(stage.connection("shop.test"), "/", bytes(20_000_000))[1], '"bytes": 20000000')


def check_stalled_upload_delays_no_other_stream(stage):
    socket, client = stage.tls("shop.test", protocol="h2"), h2.connection.H2Connection()
    head = [(":method", "POST"), (":scheme", "https"), (":authority", "shop.test")]

    def exchange():
        socket.sendall(client.data_to_send())
        return client.receive_data(socket.recv(65536))

    client.initiate_connection()
    client.send_headers(1, [*head, (":path", "/sleep/100")])
    socket.settimeout(1)
    try:
        while True:
            while room := min(client.local_flow_control_window(1), 16384):
                client.send_data(1, bytes(room))
            exchange()
    except TimeoutError:
        socket.settimeout(60)
    client.send_headers(3, [*head, (":path", "/")])
    client.send_data(3, bytes(16000), end_stream=True)
    answer = eventually(lambda: [it for it in exchange() if isinstance(it, h2.events.DataReceived)])[0]
    same((answer.stream_id, json.loads(answer.data)["bytes"]), (3, 16000))


def check_posts_never_meet_the_end_of_an_idle_connection(stage):
    connection = stage.connection("shop.test", stage.numbers[-1])
    for pause_s in (0, 0.9, 1.998, 2):
        time.sleep(pause_s)
        same(ask(connection, "/", b"order")[0], 200)


def check_events_are_not_held_back(stage):
    delays = []
    for via in stage.numbers:
        connection = stage.connection("shop.test", via)
        connection.request("GET", "/events")
        events, other = connection.getresponse(), stage.connection("shop.test", via)
        for _ in range(5):
            sent = float(events.readline().split()[1] + events.readline())
            delays.append(time.time() - sent)
            ask(other, "/next")
    return f"the slowest took {in_time(max(delays), 0.05) * 1000:.0f} ms"


def check_grpc_streams_both_ways_and_keeps_its_status(stage):
    def echo(requests, context):
        yield from requests
        context.abort(grpc.StatusCode.NOT_FOUND, "no more")

    handler = grpc.method_handlers_generic_handler("Echo", {"All": grpc.stream_stream_rpc_method_handler(echo)})
    server = grpc.server(ThreadPoolExecutor(), [handler])
    server.add_insecure_port(f"{stage.outside}:9000")
    server.start()
    options = [("grpc.ssl_target_name_override", "shop.test"), ("grpc.enable_http_proxy", 0)]
    for address in stage.addresses:
        with grpc.secure_channel(
            f"ipv4:{address}:443", grpc.ssl_channel_credentials(stage.roots.read_bytes()), options
        ) as channel:
            replies = channel.stream_stream("/Echo/All")(iter([b"one", bytes(1_000_000)]), timeout=60)
            same((next(replies), len(next(replies))), (b"one", 1_000_000))
            same((replies.code(), replies.details()), (grpc.StatusCode.NOT_FOUND, "no more"))
    server.stop(0)


def check_h2load_gets_every_answer(stage):
    said = stage.run("h2load", "-n400", "-c4", "-m10", f"--connect-to={stage.address(1)}", SHOP).stdout
    says(said, "protocol: h2", "400 2xx")


def check_log_and_metrics_count_requests_without_their_secrets(stage):
    stage.seen(f"{SHOP}/logged?token=hunter2", via=stage.numbers[-1])
    eventually(lambda: "GET shop.test/logged" in stage.type("ingress logs shop"))
    assert "hunter2" not in stage.type("ingress logs shop --format json")
    eventually(lambda: stage.names()["shop.test"]["requests"] > 0)
    metrics = stage.run("curl", "-s", "--unix-socket", stage.folder / "1/longshore.sock", "http://localhost/metrics").stdout
    says(metrics, 'service="shop/web"', 'class="2xx"')


def check_websockets_survive_deploys_renewals_and_new_proxies(stage):
    sockets, containers = [stage.websocket("shop.test", via) for via in stage.numbers], stage.containers()
    stage.replace_proxies()
    says(deploy(stage, {"domain": "shop.example.com"}), "longshore ingress set --acme")
    old = stage.serial("shop.test")
    stage.type("ingress cert renew shop.test")
    stage.serial("shop.test", other_than=old)
    for socket in sockets:
        echoes(socket)
    same(stage.containers(), containers)


def check_own_certificate_needs_its_key(stage):
    stage.trust(stage.certificate("own", "DNS:*.example.com")[0].read_text())
    says(stage.type("ingress cert add own.crt app/inner.key", 2), "key")
    stage.type("ingress cert add own.key own.crt")
    stage.serial("shop.example.com")
    stage.type("ingress cert rm *.example.com")
    eventually(lambda: "certificate-missing" in stage.ask("health"))
    says(stage.type("audit ls"), "ingress/certificate")


def check_name_and_ports_have_one_owner(stage):
    says(stage.up("other", {"web": stage.service(domain="SHOP.test")}, code=1), "belongs to the project shop")
    says(stage.up("other", {"web": stage.service() | {"ports": ["443:8000"]}}, code=1), "--ports 8080,8443")


def check_mistakes_that_would_open_or_break_a_name_are_refused(stage):
    says(stage.up("other", {"web": stage.service(domain="a.test", allow=["192.0.2.7"])}, code=2), "routes: [{domain")
    says(stage.up("shop", {"renamed": stage.service(domain="shop.test")}, code=2), "web is not in this deploy, and --prune")
    moved = stage.service("2", domain="shop.test", port=9000, canary={"steps": [5]})
    says(stage.up("shop", {"web": moved}, "--prune", code=2), "deploy this change without `canary`")


def check_pause_shows_the_page(stage):
    (stage.folder / "wait.html").write_text("<p>Back at noon")
    stage.type("ingress pause shop --page wait.html")
    eventually(lambda: stage.curl(SHOP)[2] == "<p>Back at noon")
    says(stage.curl(SHOP)[1], "503", "retry-after")
    stage.type("ingress resume shop")
    eventually(lambda: all(stage.status(SHOP, via=via) == 200 for via in stage.numbers))


def check_https_needs_no_node(stage):
    for number in stage.numbers:
        stage.kill_node(number)
    for via in stage.numbers:
        stage.seen(SHOP, via=via)
    files = list(stage.folder.glob("1/proxy/certificates/*"))
    same({file.stat().st_mode & 0o777 for file in files}, {0o600})
