"""What a terminal of 80 columns and 24 lines shows, and what a pipe gets instead."""

import contextlib
import fcntl
import os
import pty
import re
import struct
import subprocess
import termios

from checks import eventually, same, says

COLUMNS, LINES = 80, 24
COLOURS = re.compile(r"\x1b\[[\d;]*m")
ERASE = re.compile(r"\r\x1b\[(\d+)A\x1b\[J")
SERVICES = ("database", "background-worker", "web")
TABLES = ["ls", "ls bookshop", "ps --all", "node ls", "history bookshop", "images", "stats --no-stream", "op ls", "op runs"]
TABLES += ["point ls bookshop", "session ls", "audit ls", "group ls", "access role ls", "jobs bookshop"]


def on_terminal(hosts, line, term="xterm"):
    """All that a command writes to a terminal, without colours."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", LINES, COLUMNS, 0, 0))
    words = [hosts.longshore, "--data-dir", hosts.folder / "1", *line.split()]
    written = b""
    with subprocess.Popen(words, stdin=theirs, stdout=theirs, stderr=theirs, env=hosts.variables | {"TERM": term}) as command:
        os.close(theirs)
        with open(ours, "rb", buffering=0) as terminal, contextlib.suppress(OSError):
            while piece := terminal.read(4096):
                written += piece
    text = COLOURS.sub("", written.decode()).replace("\r\n", "\n")
    assert command.returncode == 0, text
    return text


def screens(written):
    """The lines on the terminal before each erasure, and at the end."""
    lines = []
    parts = ERASE.split(written)
    for text, erased in zip(parts[::2], [*parts[1::2], 0], strict=True):
        lines = lines + text.splitlines()
        yield lines
        lines = lines[: len(lines) - int(erased)]


def shop(hosts, version):
    check = {"test": ["CMD", "/bin/sleep", "1"], "interval": "1s"}
    common = {"image": hosts.image_name, "environment": {"VERSION": version}, "healthcheck": check}
    common["deploy"] = {"update_config": {"monitor": "200ms"}}
    after = common | {"depends_on": {"database": {"condition": "service_healthy"}}}
    services = [common | {"volumes": ["data:/data"]}, after, after | {"ports": ["8080:80", "8443:443"]}]
    return hosts.compose_file("bookshop", dict(zip(SERVICES, services, strict=True)))


def set_up(hosts):
    hosts.image_name = hosts.publish("a-team-with-a-long-name/bookshop:2024.11.3", "1").name
    hosts.piped_up = hosts.type(f"up -f {shop(hosts, '1')}")
    hosts.type("point create bookshop")


def check_help_fits_one_screen(hosts):
    lines = on_terminal(hosts, "--help").splitlines()
    assert len(lines) < LINES and max(map(len, lines)) < COLUMNS, lines
    says("\n".join(lines), "compose", "backup", "restore", "hand-back", "forward", "help --all")
    says(on_terminal(hosts, "help --all"), "logout", "session", "--data-dir", "Exit codes")


def check_up_keeps_one_line_for_each_service(hosts):
    *during, last = screens(on_terminal(hosts, f"up -f {shop(hosts, '2')}"))
    assert len(during) >= 3, during
    for screen in during:
        same(sorted(line.split()[0] for line in screen[-len(SERVICES) :]), sorted(SERVICES))
    same(len({len(screen) for screen in during}), 1)
    says("\n".join(last), "deploy 2 of bookshop is done")
    assert not any("is ready" in line for line in last), last


def check_pipes_and_dumb_terminals_get_a_line_for_each_change(hosts):
    for written in (hosts.piped_up, on_terminal(hosts, f"up -f {shop(hosts, '3')}", "dumb")):
        assert "\x1b" not in written and "\ndatabase is ready\n" in written, written


def check_tables_fit_and_pipes_keep_all_columns(hosts):
    narrowed = 0
    for line in TABLES:
        shown, piped = on_terminal(hosts, line), hosts.command(*line.split()).stdout
        # Sentences below a table have no gaps, and the terminal wraps them.
        rows = [row for row in shown.splitlines() if re.search(r"\S {2,}\S.* {2,}\S", row)]
        assert all(len(row) <= COLUMNS for row in rows), shown
        narrowed += max(map(len, piped.splitlines())) > COLUMNS
    assert narrowed >= 6, narrowed
    same(re.split(" {3,}", hosts.type("node ls").splitlines()[0])[-5:], ["ENGINE", "CPU", "MEM", "DISK", "LAST SEEN"])
    says(on_terminal(hosts, "ls bookshop"), "bookshop-background-worker", "healthy")


def check_top_shows_projects(hosts):
    eventually(lambda: re.search(r"\nbookshop +running +3/3 +p\d +8080, 8443", on_terminal(hosts, "top --once")))


def check_taken_port_advises_a_domain_that_works(hosts):
    web = {"image": hosts.image_name}
    refused = hosts.up("wiki", {"web": web | {"ports": ["8080:3000"]}}, code=1)
    says(refused, "`x-longshore: {domain: wiki.example.com, port: 3000}`")
    hosts.up("wiki", {"web": web | {"x-longshore": {"domain": "wiki.example.com", "port": 3000}}}, "--dry-run")


def check_new_schedule_prints_its_next_times_once(hosts):
    services = {"web": {"image": hosts.image_name, "x-longshore": {"update": {"cron": "0 4 * * * *", "min_age": "30min"}}}}
    assert re.search(r"web looks for a newer image next at \S+ \d\d:04:00 UTC and \S+ \d\d:04:00 UTC", hosts.up("news", services))
    assert "next at" not in hosts.up("news", services)
    says(hosts.type("point create news", 1), "there is nothing to back up")


def check_capital_m_is_refused_for_minutes(hosts):
    for options in ("--points every=15M", "--failover auto --max-loss 20M"):
        says(hosts.type(f"project set bookshop {options}", 2), "minutes or months")
    hosts.type("project set bookshop --points every=1H,keep=1M --quota 512m")


def check_certificate_without_its_issuer_gets_a_warning(hosts):
    def issue(name, *options):
        files = ["-keyout", hosts.files / f"{name}.key", "-out", hosts.files / f"{name}.pem"]
        hosts.run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", f"/CN={name}", *files, *options)
        return (hosts.files / f"{name}.pem").read_text()

    issuer = issue("Intermediate")
    signed = ["-CA", hosts.files / "Intermediate.pem", "-CAkey", hosts.files / "Intermediate.key"]
    site = issue("site", *signed, "-addext", "subjectAltName=DNS:shop.test", "-addext", "basicConstraints=CA:FALSE")
    (hosts.files / "full.pem").write_text(site + issuer)
    says(hosts.type(f"ingress cert add {hosts.files}/site.pem {hosts.files}/site.key"), "warning", "CN=Intermediate")
    assert "warning" not in hosts.type(f"ingress cert add {hosts.files}/full.pem {hosts.files}/site.key")
