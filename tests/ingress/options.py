"""The options of routes. The project `keys` has them in `x-longshore`, and `labels` has Traefik's labels for them."""

import json
import re
import shutil
import zlib

from stage import HERE

from checks import eventually, same, says

PROJECTS = ("keys", "labels")
SECRETS = {"staff": {"file": "staff"}}
LOGIN = ("-u", "clerk:secret")
PREFLIGHT = ("-X", "OPTIONS", "-H", "Origin: https://app.test", "-H", "Access-Control-Request-Method: PUT")
GATE = "http://web:8000/verify"
NOBODY = "192.0.2.0/24"

ROUTES = [
    {
        "domain": "keys.test",
        "compress": True,
        "hsts": {"max_age": "24h", "subdomains": True},
        "request_headers": {"X-Tenant": "blue", "X-Debug": ""},
        "response_headers": {"X-Frame-Options": "DENY", "X-Powered-By": ""},
    },
    {"domain": "keys.test", "path": "/.well-known/caldav", "redirect": "/remote.php/dav/"},
    {"domain": "staff.keys.test", "basic_auth": "staff", "request_headers": {"Authorization": ""}},
    {"domain": "wiki.keys.test", "forward_auth": {"url": GATE, "headers": ["Remote-User"], "cookies": ["session"]}},
    # Traefik has no labels for the rest.
    {"domain": "keys.test", "path": "/old", "redirect": "bare.keys.test/new"},
    {"domain": "keys.test", "path": "/away", "redirect": "elsewhere.test/new"},
    {"domain": "bare.keys.test"},
    {"domain": "plain.keys.test", "tls": "off", "hsts": True},
    {"domain": "api.keys.test", "basic_auth": "staff", "preflights": True, "hsts": True},
    {"domain": "gated.keys.test", "forward_auth": {"url": GATE, "headers": ["Remote-User"]}, "preflights": True},
]
LABELS = [
    "routers.shop.rule=Host(`labels.test`)",
    "routers.shop.entrypoints=websecure",
    "routers.shop.middlewares=small,safe,dav",
    "middlewares.small.compress=true",
    "middlewares.safe.headers.stsSeconds=86400",
    "middlewares.safe.headers.stsIncludeSubdomains=true",
    "middlewares.safe.headers.frameDeny=true",
    "middlewares.safe.headers.customRequestHeaders.X-Tenant=blue",
    "middlewares.safe.headers.customRequestHeaders.X-Debug=",
    "middlewares.safe.headers.customResponseHeaders.X-Powered-By=",
    # As in Nextcloud's manual.
    "middlewares.dav.redirectregex.permanent=true",
    "middlewares.dav.redirectregex.regex=https://(.*)/.well-known/(?:card|cal)dav",
    "middlewares.dav.redirectregex.replacement=https://$${1}/remote.php/dav/",
    "routers.staff.rule=Host(`staff.labels.test`)",
    "routers.staff.middlewares=staff",
    "middlewares.staff.basicauth.removeHeader=true",
    "routers.wiki.rule=Host(`wiki.labels.test`)",
    "routers.wiki.middlewares=gate",
    f"middlewares.gate.forwardauth.address={GATE}",
    "middlewares.gate.forwardauth.authResponseHeaders=Remote-User",
    "middlewares.gate.forwardauth.addAuthCookiesToResponse=session",
]


def shop(stage, version="1", replicas=1, labels=(), **extension):
    command = "gunicorn --chdir /app --bind :8000 --threads 4 --graceful-timeout 1 shop:app"
    labels = [f"traefik.http.{label}" for label in labels]
    return {"web": stage.service(version, replicas, **extension) | {"command": command, "labels": labels}}


def set_up(stage):
    shutil.copy(HERE / "servers/shop.py", stage.folder / "app")
    stage.run("htpasswd", "-cbB", stage.folder / "staff", "clerk", "secret")
    users = (stage.folder / "staff").read_text().strip().replace("$", "$$")
    labels = [*LABELS, f"middlewares.staff.basicauth.users={users}"]
    sticky = ["routers.cart.rule=Host(`cart.labels.test`)", "services.cart.loadbalancer.sticky.cookie=true"]

    # The first host forwards the requests for these two.
    last = f"--on p{stage.numbers[-1]}"
    stage.up("keys", shop(stage, routes=ROUTES), last, secrets=SECRETS)
    stage.up("labels", shop(stage, labels=labels), f"{last} --routes-from-labels")
    stage.up("cart-keys", shop(stage, replicas=3, domain="cart.keys.test", sticky=True))
    stage.up("cart-labels", shop(stage, replicas=3, labels=sticky), "--routes-from-labels")
    stage.trust_local_authority()
    for name in stage.names().keys() - {"plain.keys.test"}:
        stage.serial(name)


def everywhere(stage):
    return [(project, via) for project in PROJECTS for via in stage.numbers]


def values(head, name):
    return re.findall(f"^{name}: (.*)$", head, re.MULTILINE)


def until_all_hosts(stage, answers_as_expected):
    eventually(lambda: all(map(answers_as_expected, stage.numbers)))


def visit_cart(stage, project, via, *options):
    """The container that has answered, and the sticky cookie that the answer sets, if any."""
    status, head, body = stage.curl(f"https://cart.{project}.test", *options, via=via)
    same(status, 200)
    cookies = [cookie for cookie in values(head, "set-cookie") if not cookie.startswith("cart=")]
    same(len(values(head, "set-cookie")), len(cookies) + 1)
    for cookie in cookies:
        says(cookie, "httponly", "secure", "path=/")
    return json.loads(body)["container"], "".join(cookie.partition(";")[0] for cookie in cookies)


def cookies_by_container(stage, project):
    """Clients without a cookie are spread by their addresses, so the test acts as a proxy for many."""
    stage.type(f"ingress set --trust {stage.outside}")
    named = ("https://keys.test", "-H", "X-Forwarded-For: 192.0.2.1")
    until_all_hosts(stage, lambda via: stage.seen(*named, via=via)["x-real-ip"] == "192.0.2.1")
    cookies = dict(visit_cart(stage, project, 1, "-H", f"X-Forwarded-For: 192.0.2.{client}") for client in range(40))
    same(len(cookies), 3)
    return cookies


def check_sticky_cookie_leads_to_its_container_through_each_host(stage):
    for project in PROJECTS:
        for container, cookie in cookies_by_container(stage, project).items():
            for via in [*stage.numbers] * 3:
                same(visit_cart(stage, project, via, "-b", f"a=1; {cookie}; b=2"), (container, ""))


def check_client_without_cookies_keeps_its_container(stage):
    for project in PROJECTS:
        same(len({visit_cart(stage, project, via) for via in [*stage.numbers] * 4}), 1)


def check_forged_sticky_cookie_is_replaced(stage):
    cookies = cookies_by_container(stage, "keys")
    name, _, value = next(iter(cookies.values())).partition("=")
    node = value.partition(".")[0]
    of_another_project = visit_cart(stage, "labels", 1)[1].partition("=")[2]
    for forged in ("", "x", "x" * 8000, "é", f"{node}.0.0", f"{node}.0.1", "99.1.0", f"{2**64}.1.0", of_another_project):
        for via in stage.numbers:
            container, cookie = visit_cart(stage, "keys", via, "-b", f"{name}={forged}")
            same(cookie, cookies.get(container))
    eventually(lambda: "sticky cookie names no container" in stage.type("ingress logs cart-keys"))


def check_clients_of_a_lost_replica_move_once_and_the_others_stay(stage):
    cookies = cookies_by_container(stage, "keys")
    for signal, (lost, cookie) in zip(("TERM", "KILL"), list(cookies.items()), strict=False):
        [host] = [number for number in stage.numbers if lost in stage.docker(number, "ps", "--quiet")]
        stage.docker(host, "kill", "--signal", signal, lost)
        stage.docker(host, "rm", "--force", lost)
        del cookies[lost]

        for via in stage.numbers:
            container, renewed = visit_cart(stage, "keys", via, "-b", cookie)
            assert container != lost and renewed not in ("", cookie), (container, renewed)
            same({visit_cart(stage, "keys", other, "-b", renewed) for other in stage.numbers}, {(container, "")})
            for container, kept in cookies.items():
                same(visit_cart(stage, "keys", via, "-b", kept), (container, ""))


def check_request_headers_are_set_and_removed(stage):
    own = ["-H", "X-Tenant: red", "-H", "X_Tenant: red", "-H", "X-Debug: 1", "-H", "X_Debug: 1"]
    same(stage.seen("https://bare.keys.test", "-H", "X-Debug: 1")["x-debug"], "1")
    for project, via in everywhere(stage):
        for protocol in ("--http1.1", "--http2"):
            seen = stage.seen(f"https://{project}.test", protocol, *own, "-H", "Connection: X-Tenant", via=via)
            same((seen["x-tenant"], seen.get("x-debug")), ("blue", None))


def check_password_is_checked_and_then_removed(stage):
    assert "authorization" in stage.seen("https://api.keys.test", *LOGIN)
    for project, via in everywhere(stage):
        same(stage.status(f"https://staff.{project}.test", via=via), 401)
        assert "authorization" not in stage.seen(f"https://staff.{project}.test", *LOGIN, via=via)


def check_response_headers_are_set_and_removed(stage):
    says(stage.curl("https://bare.keys.test")[1], "x-powered-by: flask", "x-frame-options: allowall")
    for project, via in everywhere(stage):
        head = stage.curl(f"https://{project}.test", via=via)[1]
        same((values(head, "x-frame-options"), values(head, "x-powered-by")), (["deny"], []))


def check_wrong_headers_are_refused(stage):
    for key, header, said in [
        ("request_headers", {"X-A": "1\r\nX-B: 2"}, "line break"),
        ("response_headers", {"X-A": "1\nSet-Cookie: a=1"}, "line break"),
        ("response_headers", {"X-A\nX-B": "1"}, "not a valid name"),
        ("response_headers", {"X-A": "x" * 9000}, "8 KiB"),
        ("request_headers", {"Content-Length": "0"}, "set by the proxy"),
    ]:
        says(stage.up("wrong", shop(stage, routes=[{"domain": "wrong.test", key: header}]), code=2), key, said)
    labels = ["routers.a.rule=Host(`wrong.test`)", "routers.a.middlewares=a"]
    labels.append("middlewares.a.headers.customResponseHeaders.X-A=1\r\nX-B: 2")
    says(stage.up("wrong", shop(stage, labels=labels), "--routes-from-labels", code=2), "x-a", "line break")
    assert "wrong.test" not in stage.names()


def check_hsts_is_sent_only_over_https(stage):
    def hsts(url, via=1):
        return values(stage.curl(url, via=via)[1], "strict-transport-security")

    for project, via in everywhere(stage):
        same(hsts(f"https://{project}.test", via), ["max-age=86400; includesubdomains"])
        same(hsts(f"http://{project}.test", via), [])
    # The proxy itself answers this one, with 401.
    same(hsts("https://api.keys.test"), ["max-age=31536000"])
    same((hsts("http://plain.keys.test"), hsts("https://bare.keys.test")), ([], []))


def check_text_is_compressed_as_the_client_accepts(stage):
    def get(url, accepted, *options, via=1):
        _, head, body = stage.curl(url, "--compressed", "-H", f"Accept-Encoding: {accepted}", *options, via=via)
        same(body, text)
        return values(head, "content-encoding"), values(head, "vary"), values(head, "etag")

    text = stage.curl("https://bare.keys.test/text")[2]
    for project, via in everywhere(stage):
        url = f"https://{project}.test/text"
        for protocol in ("--http1.1", "--http2"):
            same(get(url, "gzip", protocol, via=via), (["gzip"], ["accept-encoding"], ['w/"1"']))
            same(get(url, "gzip, br, zstd", protocol, via=via), (["zstd"], ["accept-encoding"], ['w/"1"']))
            same(get(url, "gzip;q=0", protocol, via=via), ([], ["accept-encoding"], ['"1"']))
    for url in ("keys.test/text?type=image/png", "keys.test/text?cache=no-transform", "bare.keys.test/text"):
        same(get(f"https://{url}", "gzip"), ([], [], ['"1"']))


def check_head_of_a_compressed_page_has_no_body(stage):
    for via in stage.numbers:
        connection = stage.connection("keys.test", via)
        for method in ("HEAD", "GET"):
            connection.request(method, "/text", headers={"Accept-Encoding": "gzip"})
            answer = connection.getresponse()
            body = answer.read()
            same(answer.status, 200)
        assert len(body) * 20 < len(zlib.decompress(body, wbits=31))
        same(stage.curl("https://keys.test/text", "--http2", "--head", "--compressed", via=via)[::2], (200, ""))


def check_events_are_never_compressed_and_no_stream_is_held_back(stage):
    for project, via in everywhere(stage):
        for kind, coding in (("text/event-stream", None), ("Text/Event-Stream;charset=utf-8", None), ("text/html", "gzip")):
            connection = stage.connection(f"{project}.test", via, 20)
            connection.request("GET", f"/stream?type={kind}", headers={"Accept-Encoding": "gzip"})
            answer = connection.getresponse()
            same(answer.getheader("Content-Encoding"), coding)
            decode = zlib.decompressobj(wbits=31).decompress if coding else bytes

            first = b""
            while not first.endswith(b"\n\n"):
                piece = answer.read1()
                assert piece, "the stream has ended"
                first += decode(piece)
            stage.curl(f"https://{project}.test/release")
            same(decode(answer.read()), b"data: 2\n\n")


def check_redirect_leads_to_a_path(stage):
    def location(url, via=1, *options):
        status, head, _ = stage.curl(url, *options, via=via)
        same(status, 308)
        return values(head, "location")

    for project, via in everywhere(stage):
        for scheme in ("http", "https"):
            same(location(f"{scheme}://{project}.test/.well-known/caldav", via), [f"https://{project}.test/remote.php/dav/"])
        same(stage.seen(f"https://{project}.test/.well-known/caldavx", via=via)["path"], "/.well-known/caldavx")
    same(location("https://keys.test/old/a%20b?c=d"), ["https://bare.keys.test/new/a%20b?c=d"])
    same(location("https://keys.test/old", 1, "-H", "Host: keys.test:8443"), ["https://bare.keys.test:8443/new"])
    same(location("https://keys.test/away", 1, "-H", "Host: keys.test:8443"), ["https://elsewhere.test/new"])
    for target, said in (("/app", "leads back to it"), ("/a\r\nSet-Cookie: a=1", "not a plain path")):
        says(stage.up("wrong", shop(stage, routes=[{"domain": "wrong.test", "redirect": target}]), code=2), said)


def check_gate_renews_only_the_listed_cookies(stage):
    def cookies(name, via):
        _, head, body = stage.curl(f"https://{name}", "-b", "session=old", via=via)
        same(json.loads(body)["remote-user"], "clerk")
        return sorted(cookie.partition(";")[0] for cookie in values(head, "set-cookie"))

    for project, via in everywhere(stage):
        same(stage.status(f"https://wiki.{project}.test", via=via), 302)
        same(cookies(f"wiki.{project}.test", via), ["cart=1", "session=new"])
        same(cookies("gated.keys.test", via), ["cart=1"])


def check_preflights_pass_where_allowed_and_show_no_page(stage):
    for via in stage.numbers:
        same([stage.status(f"https://{name}.keys.test", *PREFLIGHT, via=via) for name in ("staff", "wiki")], [401, 302])
        for url, refusal in (("https://api.keys.test", 401), ("https://gated.keys.test", 302)):
            for protocol in ("--http1.1", "--http2"):
                status, head, body = stage.curl(url, protocol, *PREFLIGHT, via=via)
                same((status, values(head, "access-control-allow-origin"), values(head, "set-cookie")), (200, ["*"], []))
                same(body, "")
            for options in (PREFLIGHT[:4], PREFLIGHT[2:], (*PREFLIGHT, "-d", "x")):
                same(stage.status(url, *options, via=via), refusal)


def check_path_goes_to_another_project_only_while_the_owner_allows_it(stage):
    def owner(**options):
        routes = [{"domain": "portal.test", **options}, {"domain": "portal.test", "path": "/admin", "allow": [NOBODY]}]
        return stage.up("portal", shop(stage, "portal", routes=routes))

    def borrow(project, path, code=0):
        return stage.up(project, shop(stage, project, routes=[{"domain": "portal.test", "path": path}]), code=code)

    def until_served_by(project):
        until_all_hosts(stage, lambda via: f'"version":"{project}"' in stage.curl("https://portal.test/sso/a", via=via)[2])

    owner()
    stage.serial("portal.test")
    says(borrow("login", "/sso", 1), "belongs to the project portal", "delegate: {/sso: login}")
    owner(delegate={"/sso": "login"})
    for project, path in (("stranger", "/sso"), ("login", "/"), ("login", "/ssox"), ("login", "/admin/sso")):
        says(borrow(project, path, 1), "belongs to the project portal")

    borrow("login", "/sso")
    until_served_by("login")
    same(stage.seen("https://portal.test/ssox")["version"], "portal")
    same([stage.status(f"https://portal.test{path}") for path in ("/admin", "/sso/../admin")], [403, 400])
    same(stage.names()["portal.test"]["project"], "portal")

    says(owner(), "login stops serving portal.test/sso")
    until_served_by("portal")
    says(borrow("login", "/sso", 1), "belongs to the project portal")

    # Labels can ask for the path too.
    owner(delegate={"/sso": "login"})
    labels = ["routers.sso.rule=Host(`portal.test`) && PathPrefix(`/sso`)"]
    stage.up("login", shop(stage, "labelled", labels=labels), "--routes-from-labels")
    until_served_by("labelled")
    stage.type("down portal")
    until_all_hosts(stage, lambda via: stage.status("https://portal.test/sso/a", "-k", via=via) == 404)


def deploy_lab(stage, routes, options="", version="1"):
    routes = [{"domain": "lab.test"} | route for route in routes]
    return stage.up("lab", shop(stage, version, routes=routes), options, secrets=SECRETS)


def check_deploy_names_each_guard_that_it_drops(stage):
    office, staff = {"allow": [NOBODY]}, {"path": "/staff", "basic_auth": "staff"}
    wiki = {"path": "/wiki", "forward_auth": GATE}
    deploy_lab(stage, [office, staff, wiki])
    for routes, note in [
        ([{}, staff, wiki], "lab.test loses its `allow`"),
        ([{"allow": ["0.0.0.0/0"]}, staff, wiki], "lab.test gets other subnets"),
        ([office, wiki], "lab.test/staff loses its `basic_auth`"),
        ([office, staff, {"path": "/wiki"}], "lab.test/wiki loses its `forward_auth`"),
        ([office, staff, wiki, {"path": "/staff/open"}], "lab.test/staff/open loses its `basic_auth`"),
        ([office, staff | {"preflights": True}, wiki], "lab.test/staff lets preflights pass"),
        ([office | {"delegate": {"/sso": "login"}}, staff, wiki], "lab.test/sso loses its `allow`"),
    ]:
        says(deploy_lab(stage, routes, "--dry-run"), note)
    assert "loses" not in deploy_lab(stage, [office, staff | office, wiki])
    says(deploy_lab(stage, [{}, staff | office, wiki]), "lab.test loses its `allow`")


def check_rollback_names_the_guard_that_it_drops(stage):
    deploy_lab(stage, [{}])
    deploy_lab(stage, [{"allow": [NOBODY]}], version="2")
    stage.serial("lab.test")
    until_all_hosts(stage, lambda via: stage.status("https://lab.test", via=via) == 403)
    says(stage.type("rollback lab"), "lab.test loses its `allow`")
    until_all_hosts(stage, lambda via: stage.status("https://lab.test", via=via) == 200)


def check_restore_keeps_a_guard_and_undo_names_the_one_that_it_drops(stage):
    def deploy(version, **options):
        web = shop(stage, version, routes=[{"domain": "rows.test", **options}])["web"]
        stage.up("rows", {"web": web | {"volumes": [*web["volumes"], "data:/data"]}}, "--on p1", volumes={"data": {}})

    deploy("1")
    stage.type("point create rows")
    deploy("2", allow=[NOBODY])
    stage.type("point restore rows")
    same({stage.status("https://rows.test", via=via) for via in stage.numbers}, {403})
    deploy("3", forward_auth=GATE)
    says(stage.type("project undo rows"), "rows.test loses its `forward_auth`")


def check_labels_that_would_lose_a_guard_are_refused_or_named(stage):
    def deploy(*labels, code=0):
        web = shop(stage, labels=["routers.a.rule=Host(`vpn.test`)", *labels])
        return stage.up("vpn", web, "--routes-from-labels", code)

    says(deploy("routers.a.tls.options=client-certs@file", code=2), "tls.options", "certificates")
    says(deploy("routers.a.entrypoints=websecure,vpn", code=2), "entry point vpn")
    says(deploy("routers.a.middlewares=login@file", code=2), "login@file")
    assert "vpn.test" not in stage.names()
    deploy("routers.a.middlewares=lan", f"middlewares.lan.ipallowlist.sourcerange={NOBODY}")
    says(deploy(), "vpn.test loses its `allow`")
