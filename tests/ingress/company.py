"""Names together with roles, other proxies in front, a rotation, a drain, and scaling by usage."""

import socket
import ssl

from authority import Authority
from stage import ask

from checks import eventually, same, says
from hosts import SCRIPTS

NAME = "shop.example.com"
FRONT = """events {} http { server {
    listen 80; listen 443 ssl; ssl_certificate /app/inner.crt; ssl_certificate_key /app/inner.key;
    if ($$scheme = http) { return 301 https://$$host$$request_uri; }
    location / {
        proxy_pass http://host.docker.internal:8080;
        proxy_set_header Host $$host;
        proxy_set_header X-Forwarded-For $$proxy_add_x_forwarded_for;
        proxy_set_header X-Forwarded-Proto $$scheme;
    }
} }"""


def set_up(stage):
    stage.authority = Authority(stage, 86400)
    stage.authority.choose()
    stage.authority.point(NAME, 1)


def check_certificate_is_issued_behind_a_proxy_that_ends_tls(stage):
    front = {
        "image": stage.run(SCRIPTS / "app-images", "push", stage.registry, "nginx").stdout.strip(),
        "ports": ["80:80", "443:443"],
        "volumes": ["./app:/app:ro"],
        "extra_hosts": ["host.docker.internal:host-gateway"],
        "configs": [{"source": "nginx", "target": "/etc/nginx/nginx.conf"}],
    }
    stage.up("front", {"nginx": front}, configs={"nginx": {"content": FRONT}})
    shop = {"web": stage.service(replicas=2, domain=NAME)}
    stage.type(stage.up("shop", shop, code=1).rpartition("longshore ")[2])
    stage.up("shop", shop)
    same(stage.seen(f"https://{NAME}", "-k")["x-forwarded-for"], [stage.outside])
    eventually(lambda: stage.names()[NAME]["tls"] == "valid")
    stage.type("down front")
    stage.type("ingress set --ports 80,443 --trust none")
    stage.serial(NAME)


def check_limited_user_gets_only_the_granted_names(stage):
    stage.up("wild", {"web": stage.service(replicas=0, domain="*.wild.ci.test")})
    stage.type("access user add plain --role deployer --session ci-*")
    stage.type("access user add ci --role deployer --session ci-* --domain *.ci.test")
    (stage.folder / "token").write_text(stage.ask("access", "token", "create", "ci"))
    as_ci = f"--host https://{stage.address(1)}:7443"
    stage.variables["LONGSHORE_TOKEN_FILE"] = str(stage.folder / "token")
    eventually(lambda: socket.create_connection((stage.address(1), 7443)))
    says(stage.up("ci-1", {"web": stage.service(domain="bank.test")}, as_ci, 3), "not among the domains")
    stage.up("ci-1", {"web": stage.service(domain="one.ci.test")}, as_ci)
    stage.trust_local_authority()
    stage.serial("one.ci.test")
    stage.seen("https://one.ci.test")
    stage.type(f"ingress pause ci-1 {as_ci}")
    stage.type(f"ingress pause shop {as_ci}", 3)
    says(stage.up("ci-2", {"web": stage.service(domain="a.wild.ci.test")}, as_ci, 3), "under a wildcard of the project wild")
    (stage.folder / "token").write_text(stage.ask("access", "token", "create", "plain"))
    says(stage.up("ci-2", {"web": stage.service(domain="two.ci.test")}, as_ci, 3), "not among the domains")
    del stage.variables["LONGSHORE_TOKEN_FILE"]


def check_name_is_free_once_no_rollback_needs_it(stage):
    def deploy(project, version, name, code=0):
        return stage.up(project, {"web": stage.service(version, 0, domain=name)}, code=code)

    deploy("first", "0", "old.test")
    for version in range(1, 11):
        says(deploy("second", "1", "old.test", 1), "belongs to the project first")
        deploy("first", str(version), "new.test")
    deploy("second", "1", "old.test")


def check_name_outlives_a_restore_and_a_move(stage):
    def deploy(version, *more):
        web = stage.service(version, routes=[{"domain": name} for name in ("rows.test", *more)])
        stage.up("rows", {"web": web | {"volumes": [*web["volumes"], "data:/data"]}}, "--on p1", volumes={"data": {}})

    def versions(name):
        return {stage.seen(f"https://{name}", via=via)["version"] for via in stage.numbers}

    deploy("1")
    serial = stage.serial("rows.test")
    stage.type("point create rows")
    deploy("2", "more.test")
    stage.serial("more.test")
    stage.type("point restore rows")
    same((versions("rows.test"), versions("more.test")), ({"1"}, {"1"}))
    stage.type("project move rows --to p2")
    same((versions("rows.test"), stage.serial("rows.test")), ({"1"}, serial))


def check_balancer_names_the_client_before_the_handshake(stage):
    def seen():
        plain = socket.create_connection((stage.address(1), 443), 5)
        plain.sendall(f"PROXY TCP4 192.0.2.7 {stage.address(1)} 4000 443\r\n".encode())
        connection = stage.connection(NAME)
        connection.sock = ssl.create_default_context(cafile=stage.roots).wrap_socket(plain, server_hostname=NAME)
        return ask(connection)[1]

    stage.settings["LONGSHORE_PROXY_BALANCERS"] = stage.outside
    stage.upgrade(stage.longshore)
    says(eventually(seen), '"x-forwarded-for": ["192.0.2.7"]')
    del stage.settings["LONGSHORE_PROXY_BALANCERS"]
    stage.upgrade(stage.longshore)
    stage.serial(NAME)


def check_drain_moves_the_floating_address(stage):
    stage.float()
    [first] = eventually(stage.holders)
    stage.type(f"node drain p{first}")
    eventually(lambda: stage.holders() and first not in stage.holders())
    stage.seen(f"https://{NAME}", via=stage.floating)


def check_certificates_are_renewed_after_a_rotation(stage):
    stage.type("rotate --yes")
    for name in (NAME, "one.ci.test"):
        old = stage.serial(name)
        stage.type(f"ingress cert renew {name}")
        stage.serial(name, other_than=old)


def check_services_scale_by_processor_and_memory(stage):
    busy = stage.service(scale={"min": 1, "max": 2, "cpu": "30%"}) | {"cpus": 0.05, "command": "sh -c 'while :; do :; done'"}
    large = stage.service(scale={"min": 1, "max": 2, "memory": "10%"}) | {"mem_limit": "40m"}
    says(stage.up("load", {"busy": busy, "large": large}), "1/1")
    eventually(lambda: [it["ready"] for it in stage.project("load")["services"]] == [2, 2], 240)
