"""The manual's commands back up PostgreSQL, MariaDB and SQLite under load, without a pause."""

import re

from checks import eventually, same, says
from hosts import SCRIPTS
from image_hosts import at_once

CLIENTS = {
    "postgres": "psql -U postgres -Atqc",
    "mariadb": "mariadb -uroot -ponly-for-this-test -N -D mysql -e",
    "sqlite": "sqlite3 -cmd '.timeout 60000' /data/app.db",
}
# Each transaction keeps the sum.
TRANSFER = "begin; update sums set n = n + 1 where id = 1; update sums set n = n - 1 where id = 2; commit;"


def query(hosts, name, statement):
    return hosts.run_in("dbs", name, "sh", "-c", f'{CLIENTS[name]} "{statement}"').split()


def until_it_answers(hosts, name):
    # The server that creates the database has no TCP.
    probe = {"postgres": "pg_isready -h 127.0.0.1", "mariadb": "mariadb-admin -h 127.0.0.1 ping", "sqlite": "true"}[name]
    eventually(lambda: hosts.attempt_on(1, "exec", "dbs", name, *probe.split()).returncode == 0, 180)


def count(hosts, name):
    return int(query(hosts, name, "select n from sums where id = 1")[0])


def set_up(hosts):
    [file] = re.findall(r"```yaml\n(.*?)```", (SCRIPTS.parent / "docs/reference/backups.md").read_text(), re.DOTALL)
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry, "postgres", "mariadb", "php-fpm")
    (hosts.files / "compose.yaml").write_text(file.replace("image: ", f"image: {hosts.registry}/library/"))
    (hosts.files / ".env").write_text("PASSWORD=only-for-this-test\n")
    hosts.type(f"up -f {hosts.files}/compose.yaml -p dbs")
    for name, client in CLIENTS.items():
        until_it_answers(hosts, name)
        query(hosts, name, "create table sums (id int primary key, n int); insert into sums values (1, 0), (2, 0)")
        [container] = hosts.running(1, "dbs", name)
        hosts.docker(1, "exec", "--detach", container, "sh", "-c", f'while {client} "{TRANSFER}"; do sleep 0.1; done')
        eventually(lambda name=name: count(hosts, name))


def check_restore_has_what_was_committed_before_the_point(hosts):
    before = at_once(lambda name: count(hosts, name), CLIENTS)
    hosts.run_in("dbs", "sqlite", "sh", "-c", "mkdir /data/files; echo attached >/data/files/a")
    created = hosts.type("point create dbs")
    says(created, "paused 0.00 s")
    assert "leaves out" not in created, created
    at_once(lambda name: query(hosts, name, "insert into sums values (3, 7)"), CLIENTS)
    hosts.type("point restore dbs")
    same(hosts.run_in("dbs", "sqlite", "cat", "/data/files/a"), "attached\n")
    for name, committed in zip(CLIENTS, before, strict=True):
        until_it_answers(hosts, name)
        same(query(hosts, name, "select sum(n) from sums"), ["0"])
        assert count(hosts, name) >= committed
        query(hosts, name, TRANSFER)
