"""Frameworks and locks in containers on three hosts. LONGSHORE_LEADER_KILLS sets how often the leader dies."""

import itertools
import json
import os
import re
import subprocess

from containers import CACHE, HERE, PYTHON, ask, client, inside, up

from checks import eventually, same, says

KILLS = int(os.environ.get("LONGSHORE_LEADER_KILLS", 1))
# By their names in the manual.
FRAMEWORKS = {
    "Django's cache": "py django",
    "django-redis": "py django_redis",
    "Flask-Session": "py flask_session",
    "Flask-Caching": "py flask_caching",
    "Flask-Limiter": "py flask_limiter",
    "redis-py's Lock": "py lock",
    "connect-redis": "js sessions",
    "rate-limiter-flexible": "js limiter",
    "PHP sessions with locking": "php sessions",
    "Symfony Cache with tags": "php symfony",
    "Laravel's cache and locks": "php laravel",
    "Rails's cache": "rb rails",
    "Docker's registry": "py registry",
    "Celery": "py celery",
    "RQ": "py rq",
    "BullMQ": "js bullmq",
    "Sidekiq": "rb sidekiq",
    "socket.io's adapter": "js sockets",
}
RUNNERS = {"py": PYTHON, "js": "node", "php": "php", "rb": "ruby"}


def set_up(hosts):
    web = client(hosts, 3, depends_on={"redis": {"condition": "service_healthy"}})
    says(up(hosts, "shop", {"redis": CACHE, "web": web}), "cache")


def listed(row):
    return re.search(rf"^\| {row} \| (.*) \|$", (HERE.parents[1] / "docs/guides/redis.md").read_text(), re.M)[1].split(", ")


def check_table_of_frameworks_is_true(hosts):
    working, failing, wrong = listed("Work with the fleet's Redis"), listed("Need a Redis container"), []
    same(sorted(working + failing), sorted(FRAMEWORKS))
    for name, number in zip(working + failing, itertools.cycle(hosts.numbers)):
        if name == failing[0]:
            assert "redis-needed" not in json.dumps(hosts.view("health"))
        kind, job = FRAMEWORKS[name].split()
        ended = hosts.attempt(
            *inside(hosts, number, "shop", "web"), RUNNERS[kind], HERE / f"frameworks/run.{kind}", job, limit_s=120
        )
        is_told = ended.returncode != 0 and "use a Redis container" in ended.stderr
        if not (ended.returncode == 0 if name in working else is_told):
            wrong.append(f"{name}: {ended.stdout}{ended.stderr[-1500:]}")
    assert not wrong, "\n".join(wrong)
    for number in hosts.numbers:
        # Nodes publish their problems every 2 s.
        eventually(lambda number=number: "shop/redis" in hosts.attempt_on(number, "health").stdout, 60)
        says(hosts.attempt_on(number, "health").stdout, "shop/redis was sent", "needs a Redis container")


def leader(hosts):
    group = hosts.view("cache ns inspect shop.redis")["group"]
    return int(eventually(lambda: re.search(rf"^{group} +\S+ +p(\d)", hosts.type("group ls"), re.M))[1])


def until_it_counts(hosts):
    def count():
        return int(found) if (found := ask(hosts, "shop", "GET guarded")).isdigit() else 0

    before = count()
    eventually(lambda: count() > before + 10)


def check_lock_and_counter_outlive_their_leader(hosts):
    commands = [[*inside(hosts, it, "shop", "web"), PYTHON, HERE / "contender.py"] for it in hosts.numbers]
    contenders = [subprocess.Popen(it, stdout=subprocess.PIPE) for it in commands]
    hosts.others += contenders
    for _ in range(KILLS):
        until_it_counts(hosts)
        hosts.nodes[killed := leader(hosts)].kill()
        hosts.nodes[killed].wait()
        # Its containers go through another host's node.
        same(ask(hosts, "shop", "SET through another", killed), "OK")
        until_it_counts(hosts)
        hosts.start_node(killed, "run")
        hosts.until_all_are_alive()
        eventually(lambda killed=killed: hosts.attempt_on(killed, "cache", "get", "shop.redis", "through").returncode == 0)
    ask(hosts, "shop", "SET stop 1")
    seen = [json.loads(it.communicate(timeout=60)[0]) for it in contenders]
    sums, turns = (sorted(one for it in seen for one in it[name]) for name in ("sums", "turns"))
    assert all(it["turns"] for it in seen) and all(a[1] < b[0] for a, b in itertools.pairwise(turns)), "two holders"
    same((int(ask(hosts, "shop", "GET guarded")), len(set(sums))), (len(turns), len(sums)))
    unknown, longest = sum(it["unknown"] for it in seen), max(it["longest"] for it in seen)
    assert len(sums) <= sums[-1] <= int(ask(hosts, "shop", "GET counter")) <= len(sums) + unknown
    assert longest < 1 or KILLS < 10, longest
    return f"{len(turns)} turns, {len(sums)} increments, {unknown} without a reply; the longest pause was {longest:.2f} s"


def check_failover_of_volumes_keeps_the_newest_keys(hosts):
    up(hosts, "blog", {"redis": CACHE, "web": client(hosts, volumes=["data:/data"])}, volumes={"data": {}})
    ask(hosts, "blog", "SET k old")
    hosts.type("point create blog")
    ask(hosts, "blog", "SET k new")
    hosts.lose(hosts.home("blog"))
    hosts.fail_over("blog")
    same(ask(hosts, "blog", "GET k"), "new")
