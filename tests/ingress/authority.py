"""pebble, and the name server that it and the hosts ask."""

import contextlib
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from checks import eventually

EXTERNAL_KEY = "b25seS1mb3ItdGhlc2UtdGVzdHMtb25seS1mb3ItdGhlc2UtdGVzdHM"


class Limited(BaseHTTPRequestHandler):
    """pebble has no rate limits."""

    def do_GET(self):
        body = json.dumps({"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many requests", "status": 429})
        self.send_response_only(429)
        for header in {"Content-Type": "application/problem+json", "Retry-After": 7200, "Content-Length": len(body)}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body.encode())

    do_HEAD = do_POST = do_GET


class Authority:
    def __init__(self, stage, lifetime_s):
        self.stage, self.lifetime_s, at = stage, lifetime_s, stage.outside
        self.chain, self.key = stage.certificate("pebble", f"IP:{at}")
        off = [f"-{name}=" for name in ("http01", "https01", "tlsalpn01", "defaultIPv4", "defaultIPv6")]
        stage.spawn("dns", "pebble-challtestsrv", f"-dns01={at}:8053", f"-management={at}:8055", *off)
        action = '$([ "$1" = present ] && echo set || echo clear)'
        stage.program(
            "dns", rf'curl -sf --noproxy "*" -d "{{\"host\": \"$2\", \"value\": \"$3\"}}" http://{at}:8055/{action}-txt'
        )
        self.start()
        eventually(lambda: self.call(f"http://{at}:8055/").returncode == 0)

    def call(self, *words):
        return self.stage.attempt("curl", "-s", "--noproxy", "*", "--cacert", self.chain, *words)

    def start(self, **more):
        """It has a new root, and knows no account."""
        at, file = self.stage.outside, self.stage.folder / "pebble.json"
        settings = {"listenAddress": f"{at}:14000", "managementListenAddress": f"{at}:15000", "httpPort": 80}
        settings |= {"certificate": str(self.chain), "privateKey": str(self.key), "certificateValidityPeriod": self.lifetime_s}
        file.write_text(json.dumps({"pebble": {**settings, "externalAccountMACKeys": {"fleet": EXTERNAL_KEY}, **more}}))
        variables = ["PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0", "PEBBLE_WFE_NONCEREJECT=15"]
        self.process = self.stage.spawn("pebble", "env", *variables, "pebble", "-config", file, "-dnsserver", f"{at}:8053")
        self.root = eventually(lambda: self.call(f"https://{at}:15000/roots/0").stdout)
        self.stage.trust(self.root)

    def stop(self):
        self.process.kill()
        self.process.wait()

    @contextlib.contextmanager
    def limiting(self):
        """Refuses all requests for two hours, in place of a stopped pebble."""
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.chain, self.key)
        with HTTPServer((self.stage.outside, 14000), Limited) as server:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                server.shutdown()

    def choose(self, options=""):
        self.stage.type(
            f"ingress set --acme https://{self.stage.outside}:14000/dir --acme-ca pebble.crt --accept-terms {options}"
        )

    def point(self, name, via):
        for action in ("clear-a", "add-a"):
            self.call(
                "-d",
                json.dumps({"host": name, "addresses": [self.stage.address(via)]}),
                f"http://{self.stage.outside}:8055/{action}",
            )

    def count(self, text):
        """In its log, since its start."""
        return (self.stage.folder / "pebble.log").read_text().count(text)

    def totals(self):
        return {"accounts": self.count("accounts in memory"), "certificates": self.count("Issued certificate")}
