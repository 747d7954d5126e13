"""Whatever works directly and behind Caddy works behind the ingress. Needs `caddy`.

Each exchange becomes a list of facts: what the server has got, and what the client has got. A fact that Caddy leaves as it is
must stay so. LONGSHORE_TEST_SEED is the first random case, and LONGSHORE_TEST_CASES their number.
"""

import hashlib
import os
import random
import socket
import ssl

import scripted
import scripted_app
from judge_cases import KNOWN, random_case
from scripted import CLIENTS, LIMIT_S, NAME, Way

from checks import eventually, same

# Each has a row in docs/reference/https.md. The case must differ in a fact that begins so, and in no other.
CASES_ON_PURPOSE = {
    '`"` in a query': "status",
    "`<` and `>` in a query": "status",
    "`<`, `>` and a backtick in a path": "status",
    "a query that is not UTF-8": "status",
    "a folded header in a request": "status",
    "more than 500 headers in a request": "status",
    "a head of more than 64 KiB in a request": "status",
    "more than 1,000 headers in an answer": "status",
    "a head of more than 128 KiB in an answer": "status",
    "103 Early Hints": "interim",
    "Expect: 100-continue": ("request header expect", "invitation"),
    "a client's own X-Forwarded-Port": "request header x-forwarded-port",
    "a header named Proxy": "request header proxy",
    "trailers for a client that does not ask for them": "answer trailer",
    "HEAD with `Trailer`": "answer header trailer",
    "204 with a length": "answer header content-length",
    "304 with a length": "answer header content-length",
}
# The proxy writes them into each request.
FACTS_ON_PURPOSE = {"request header forwarded", "request header x-real-ip"}
# They describe one connection.
HOP_BY_HOP = {"connection", "keep-alive", "transfer-encoding", "te", "script"}
CADDYFILE = """{{
    admin off
    auto_https off
    storage file_system {folder}
    servers {{
        protocols h1 h2
    }}
}}
https://:{port} {{
    bind 127.0.0.1
    tls {chain} {key}
    reverse_proxy 127.0.0.1:{server}
}}
"""


def start_caddy(stage, server):
    """Returns a function that opens a connection with a protocol."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    chain, key = stage.certificate("caddy", f"DNS:{NAME}")
    folder, file = stage.folder / "caddy", stage.folder / "Caddyfile"
    file.write_text(CADDYFILE.format(folder=folder, port=port, chain=chain, key=key, server=server))
    stage.spawn("caddy", "env", f"XDG_CONFIG_HOME={folder}", f"XDG_DATA_HOME={folder}", "caddy", "run", "--config", file)

    def open_socket(protocol):
        context = ssl.create_default_context(cafile=chain)
        context.set_alpn_protocols([protocol])
        return context.wrap_socket(socket.create_connection(("127.0.0.1", port), LIMIT_S), server_hostname=NAME)

    eventually(lambda: open_socket("h2")).close()
    return open_socket


def set_up(stage):
    control = scripted_app.Server(("127.0.0.1", 0), scripted_app.Control).start()
    server = scripted_app.Server(("127.0.0.1", 0), scripted_app.Player).start()
    to_caddy = start_caddy(stage, server[1])
    scripted.deploy(stage, {}, {"domain": "secure.test", "port": 8443, "protocol": "https"})

    stage.direct = Client(Way("directly", "http/1.1", control, lambda: socket.create_connection(server, LIMIT_S)))
    stage.caddies = {it: Client(Way("behind Caddy", it, control, lambda it=it: to_caddy(it))) for it in CLIENTS}
    stage.clients = [Client(way) for way in scripted.ways(stage)]


def facts_of(kind, fields):
    """Repeated fields mean the same as one list, except for `Set-Cookie`."""
    values = {}
    for name, value in fields:
        values.setdefault(name.lower(), []).append(value)
    separators = {"cookie": "; ", "set-cookie": "\n"}
    if "content-length" in values:
        values["content-length"] = sorted(set(values["content-length"]))
    facts = {f"{kind} {name}": separators.get(name, ", ").join(each) for name, each in values.items() if name not in HOP_BY_HOP}
    spellings = sorted(name for name, _ in fields if name.lower().startswith("sec-websocket-"))
    return facts | {f"spelling of each {kind}": spellings}


class Client:
    """It keeps its connection, so that an exchange which leaves bytes behind spoils the next."""

    def __init__(self, way):
        self.way = way
        self.connection = None

    def disconnect(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def is_invited(self, stream):
        """As real clients do, it waits only for a while."""
        self.connection.socket.settimeout(3)
        try:
            return stream.read_head(until=100) == 100
        except TimeoutError:
            return False
        finally:
            self.connection.socket.settimeout(LIMIT_S)

    def exchange(self, case, header, facts):
        options = {} if case.version == "1.1" else {"version": case.version}
        stream = self.connection.request(case.method, case.target, [*case.headers, header], case.body is not None, **options)
        if ("Expect", "100-continue") in case.headers:
            facts["invitation"] = self.is_invited(stream)
        for piece in case.body or ():
            stream.write(piece)
        stream.finish(case.trailers)

        facts["status"] = stream.status or stream.read_head()
        facts["interim"] = sorted(set(stream.interim) - {100})
        facts |= facts_of("answer header", stream.headers)
        body = stream.read_all()
        if stream.status == 101:
            self.connection.socket.sendall(case.after_upgrade)
            body = self.connection.source.read(len(case.after_upgrade))
        facts["answer body"] = f"{len(body)} bytes, {hashlib.sha256(body).hexdigest():.12}"
        facts |= facts_of("answer trailer", stream.trailers)

    def observe(self, case):
        script = self.way.load(case.steps)
        self.connection = self.connection or self.way.connect()
        facts = {}
        try:
            self.exchange(case, script.header, facts)
        except TimeoutError:
            facts["answer body"] = "hangs"
        except OSError:
            facts["answer body"] = "breaks off"
        if "bytes" not in facts["answer body"] or facts["status"] == 101 or not self.connection.is_reusable:
            self.disconnect()

        records = script.records()
        facts["arrivals"] = len(records)
        for record in records[:1]:
            facts |= {f"request {part}": record.get(part) for part in ("method", "target", "body")}
            facts |= facts_of("request header", record["headers"]) | facts_of("request trailer", record["trailers"])
        return facts


def differences(direct, caddy, found):
    """By fact. `None` if the exchange does not work behind Caddy."""
    if any(caddy.get(fact) != direct.get(fact) for fact in ("status", "arrivals")):
        return None
    kept = (fact for fact in sorted({*direct, *found} - FACTS_ON_PURPOSE) if caddy.get(fact) == direct.get(fact))
    return {
        fact: f"{found.get(fact)!r:.80}, not {direct.get(fact)!r:.80}" for fact in kept if found.get(fact) != direct.get(fact)
    }


def judge(stage, case):
    """The differences on each way for which Caddy has given a verdict."""
    direct = stage.direct.observe(case)
    assert direct["arrivals"] == 1 and "status" in direct, f"{case.name} does not work directly: {direct}"
    protocols = ["http/1.1"] if case.is_http1_only else CLIENTS
    caddy = {protocol: stage.caddies[protocol].observe(case) for protocol in protocols}
    if case.overrules_caddy:
        caddy = {protocol: facts | direct for protocol, facts in caddy.items()}
    clients = [client for client in stage.clients if client.way.protocol in protocols]
    found = {str(client.way): differences(direct, caddy[client.way.protocol], client.observe(case)) for client in clients}
    return {way: facts for way, facts in found.items() if facts is not None}


def complaints_about(case, verdicts):
    allowed = CASES_ON_PURPOSE.get(case.name)
    if allowed and not any(fact.startswith(allowed) for facts in verdicts.values() for fact in facts):
        yield f"{case.name}: no longer differs in {allowed}"
    for way, facts in verdicts.items():
        if "status" in facts:
            facts = {"status": facts["status"]}
        if wrong := [f"{fact} is {text}" for fact, text in facts.items() if not (allowed and fact.startswith(allowed))]:
            yield f"{case.name}, {way}: {'; '.join(wrong[:3])}"


def disconnect(stage):
    for client in (stage.direct, *stage.caddies.values(), *stage.clients):
        client.disconnect()


def check_known_cases(stage):
    complaints, without_verdict = [], []
    for case in KNOWN:
        verdicts = judge(stage, case)
        complaints += complaints_about(case, verdicts)
        without_verdict += [case.name] * (not verdicts)
        disconnect(stage)
    assert not complaints + without_verdict, "\n".join([*complaints, f"Caddy fails {without_verdict}"])
    return f"{len(KNOWN)} cases, of which {len(CASES_ON_PURPOSE)} differ on purpose"


def check_random_cases(stage):
    first = int(os.environ.get("LONGSHORE_TEST_SEED") or random.randrange(1 << 32))
    count = int(os.environ.get("LONGSHORE_TEST_CASES") or 300)
    print(f"LONGSHORE_TEST_SEED={first} LONGSHORE_TEST_CASES={count}", flush=True)
    complaints, judged = [], 0
    for case in map(random_case, range(first, first + count)):
        verdicts = judge(stage, case)
        complaints += complaints_about(case, verdicts)
        judged += len(verdicts)
    exchanges = count * len(stage.clients)
    assert not complaints, "\n".join([f"{len(complaints)} of {exchanges} exchanges differ", *complaints[:30]])
    assert judged >= 0.9 * exchanges, f"Caddy has passed only {judged} of {exchanges} exchanges"
    return f"{judged} of {exchanges} exchanges work behind Caddy, and all of those here"


def check_container_with_tls_gets_the_name_of_the_request(stage):
    for way in scripted.ways(stage):
        script = way.load(scripted.answer())
        with way.connect("secure.test") as connection:
            same(connection.request("GET", "/", [script.header]).read_all(), b"hello")
        same(script.records()[0]["server_name"], "secure.test")
