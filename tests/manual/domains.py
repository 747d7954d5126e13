"""A service gets a domain and a certificate, with pebble in place of Let's Encrypt. Then Traefik's labels route it."""

import json
import re

import pages

from checks import says

HOSTS = 1
HTTPS = "docs/guides/https.md"
FROM_TRAEFIK = "docs/guides/from-traefik.md"
PAGES = [HTTPS, FROM_TRAEFIK]
DOMAIN = "shop.example.com"
# The authority and the name server run on the loopback address of ash.
NAME_SERVER = "127.0.0.1:8053"
DIRECTORY = "https://127.0.0.1:14000/dir"
ROOTS = "/etc/ssl/certs/ca-certificates.crt"
PEBBLE = {
    "listenAddress": "127.0.0.1:14000",
    "managementListenAddress": "127.0.0.1:15000",
    "httpPort": 80,
    "certificate": "/srv/pebble.crt",
    "privateKey": "/srv/pebble.key",
    "certificateValidityPeriod": 90 * 86400,
}


def start_authority(reader):
    """Its name server leads every domain to ash."""
    machines = reader.machines
    subject = "-subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    reader.enter(f"openssl req -x509 -nodes -newkey rsa:2048 {subject} -out /srv/pebble.crt -keyout /srv/pebble.key 2>/dev/null")
    reader.write("../pebble.json", json.dumps({"pebble": PEBBLE}))

    only_dns = f"-dns01={NAME_SERVER} -management=127.0.0.1:8055 -http01= -https01= -tlsalpn01="
    machines.engines.spawn(
        "dns", *machines.shell("ash", f"exec pebble-challtestsrv {only_dns} -defaultIPv4=10.0.0.1 -defaultIPv6=")
    )
    pebble = f"PEBBLE_VA_NOSLEEP=1 exec pebble -config /srv/pebble.json -dnsserver {NAME_SERVER}"
    machines.engines.spawn("pebble", *machines.shell("ash", pebble))

    # /etc is the host's own, so only ash trusts this root.
    root = "curl -s --cacert /srv/pebble.crt https://127.0.0.1:15000/roots/0"
    reader.until(root, "BEGIN CERTIFICATE")
    reader.enter(f"{root} >>{ROOTS} && echo 10.0.0.1 {DOMAIN} >>/etc/hosts")


def until_certificate_is_served(reader):
    """Sends no request, because `ingress ls` counts those."""
    reader.until(f"openssl s_client -connect {DOMAIN}:443 -CAfile {ROOTS}", "Verification: OK")
    # pebble's name ends with a random number.
    reader.stand_ins["Test CA"] = re.search(r"Pebble Intermediate CA \w+", reader.enter("longshore ingress ls"))[0]


def set_up(reader):
    reader.machines.publish("nginx")
    start_authority(reader)
    reader.form_fleet()
    settings = f"printf '[proxy]\\nupstreams = [\"{NAME_SERVER}\"]\\n' >>/var/lib/longshore/longshore.toml"
    reader.enter(f"{settings} && systemctl restart longshore")
    reader.until_settled()
    reader.stand_ins = {"--acme letsencrypt": f"--acme {DIRECTORY} --acme-ca /srv/pebble.crt"}


def check_domain_leads_to_https(reader):
    reader.write("compose.yaml", pages.block(HTTPS, "yaml"))
    reader.follow(f"{HTTPS}#add-a-domain", before={"ingress ls": lambda: until_certificate_is_served(reader)})
    says(reader.enter(f"curl -sI https://{DOMAIN}"), "HTTP/2 200", "server: nginx")
    says(reader.enter(f"curl -sI http://{DOMAIN}"), "308")


def check_tunnel_reaches_port_80_from_loopback(reader):
    route = f"routes: [{{domain: {DOMAIN}, port: 80, tls: off}}]"
    says((pages.ROOT / "docs/reference/https.md").read_text(), route, "--trust 127.0.0.1/32")
    reader.write("compose.yaml", pages.block(HTTPS, "yaml").replace(f"domain: {DOMAIN}, port: 80", route))
    reader.enter("longshore up && longshore ingress set --trust 127.0.0.1/32")
    as_connector = f"curl -sI -H 'Host: {DOMAIN}' -H 'X-Forwarded-For: 192.0.2.7' http://127.0.0.1:80"
    reader.until(as_connector, "200 OK")
    reader.until(f"{as_connector} >/dev/null; longshore ingress logs shop", "192.0.2.7")


def check_routes_from_labels(reader):
    reader.write("compose.yaml", pages.block(FROM_TRAEFIK, "yaml"))
    reader.follow(f"{FROM_TRAEFIK}#replace-it")
    reader.until(f"curl -sI https://{DOMAIN}", "HTTP/2 200")


def check_access_log_has_the_reason_of_an_error(reader):
    reader.enter("longshore stop web")
    reader.until(f"curl -sI https://{DOMAIN}", "HTTP/2 503")
    reader.until("longshore ingress logs shop", " 503 ")
    reader.follow(f"{HTTPS}#if-it-does-not-work")
