"""A project's cache through deploys, rollbacks, points and removal. For any number of hosts."""

import re

from containers import CACHE, ask, client, inside, up

from checks import eventually, same, says


def check_refusals_say_why(hosts):
    (hosts.files / "dumps").mkdir()
    (hosts.files / "dumps/dump.rdb").touch()
    for redis, web, code, why in [
        ({"ports": ["6379:6379"]}, {}, 2, "only the project's containers"),
        ({"volumes": ["./redis.conf:/usr/local/etc/redis/redis.conf"]}, {}, 2, "reads no redis.conf"),
        ({"command": "redis-server --loadmodule /x.so"}, {}, 2, "no --loadmodule"),
        ({"command": "--maxmemory-policy lru"}, {}, 2, "allkeys-lru"),
        ({"command": "--maxmemory 1gb"}, {}, 1, "1 to 256 MiB"),
        ({"volumes": ["./dumps:/data"]}, {}, 1, "start_empty"),
        ({}, {"network_mode": "host"}, 2, "cannot reach the cache redis"),
    ]:
        says(up(hosts, "no", {"redis": CACHE | redis, "web": client(hosts, depends_on=["redis"], **web)}, code), why)
    same(hosts.view("cache ns ls"), [])


def check_cache_replaces_a_container_and_a_rollback_brings_that_back(hosts):
    real = client(hosts, command="redis-server --protected-mode no --dir /data --appendonly yes", volumes=["data:/data"])
    web, marked = client(hosts, depends_on=["redis"]), CACHE | {"volumes": ["data:/data"]}
    up(hosts, "old", {"redis": real, "web": web}, volumes={"data": {}})
    eventually(lambda: ask(hosts, "old", "RPUSH jobs a") == "1")
    says(up(hosts, "old", {"redis": marked, "web": web}, 1, volumes={"data": {}}), "old_data", "cache: {start_empty: true}")
    up(hosts, "old", {"redis": marked | {"x-longshore": {"cache": {"start_empty": True}}}, "web": web}, volumes={"data": {}})
    says(ask(hosts, "old", "RPUSH jobs b"), "use a Redis container")
    eventually(lambda: "old/redis was sent RPUSH" in hosts.attempt_on(1, "health").stdout)
    for line in ["deploy logs old redis", "deploy exec old redis redis-cli"]:
        says(hosts.attempt_on(1, *line.split()).stderr, "redis is a cache", "cache ns inspect old.redis")
    says(hosts.type("rollback old"), "returns to older data", "starts without the keys of its cache")
    eventually(lambda: ask(hosts, "old", "LRANGE jobs 0 -1") == "a")
    eventually(lambda: "RPUSH" not in hosts.attempt_on(1, "health").stdout)
    hosts.type("down old")


def check_only_its_own_containers_reach_it_with_its_password(hosts):
    redis = CACHE | {"command": "redis-server --port 7000 --requirepass hunter2 --maxmemory 8mb --maxmemory-policy volatile-lfu"}
    services = {"redis": redis, "web": client(hosts), "apart": client(hosts, networks=["other"])}
    up(hosts, "shop", services, networks={"other": {}})
    up(hosts, "guest", {"web": client(hosts)}, networks={"default": {"name": "shop_default", "external": True}})
    says(ask(hosts, "shop", "-p 7000 GET k") + ask(hosts, "shop", "-p 7000 AUTH wrong"), "NOAUTH", "WRONGPASS")
    says(ask(hosts, "shop", "-p 7000 -a hunter2 CONFIG GET maxmemory*"), "8388608", "volatile-lfu")
    says(ask(hosts, "shop", "-p 7000 -a hunter2 LONGSHORE NS default"), "NOPERM")
    same(hosts.attempt("grep", "-rl", "hunter2", *(hosts.folder / str(it) for it in hosts.numbers)).stdout, "")
    says(hosts.type("deploy run shop web -- redis-cli -h redis -p 7000 -a hunter2 PING"), "PONG")
    on_host = hosts.within(home := hosts.home("shop"))
    addresses = re.findall(r"198\.1[89]\.\d+\.\d+", hosts.run(*on_host, "ip", "-brief", "address").stdout)
    [address] = [it for it in addresses if ask(hosts, "shop", f"-h {it} -p 7000 -a hunter2 PING") == "PONG"]
    for stranger in [inside(hosts, home, "shop", "apart"), inside(hosts, home, "guest", "web"), on_host]:
        same(hosts.attempt(*stranger, "redis-cli", "-h", address, "-p", "7000", "-a", "hunter2", "PING").stdout, "")
    says(hosts.attempt(*on_host, "redis-cli", "-p", "7401", "AUTH", "shop.redis", "hunter2").stdout, "NOPERM")
    up(hosts, "shop", services | {"redis": redis | {"command": "--requirepass other"}}, networks={"other": {}})
    eventually(lambda: "noeviction" in ask(hosts, "shop", "-a other CONFIG GET maxmemory-policy"))


def restore_and_undo(hosts, project):
    for line in ["-n 5 HSET cart a 1", "SET k old EX 3600", "SADD tags x"]:
        ask(hosts, project, line)
    hosts.type(f"point create {project}")
    for line in ["FLUSHALL", "SET k new", "SET later 1"]:
        ask(hosts, project, line)
    hosts.type(f"point restore {hosts.until_idle(project)['newest']['id']}")
    same(
        [ask(hosts, project, it) for it in ["-n 5 HGET cart a", "GET k", "SMEMBERS tags", "EXISTS later"]], ["1", "old", "x", "0"]
    )
    assert 3000 < int(ask(hosts, project, "TTL k")) <= 3600
    replaced = hosts.view(f"point create {project} --generation 1")["id"]
    hosts.type(f"project undo {project}")
    same([ask(hosts, project, it) for it in ["GET k", "DBSIZE"]], ["new", "2"])

    ask(hosts, project, "FLUSHALL")
    hosts.type(f"point restore {replaced}")
    same([ask(hosts, project, it) for it in ["GET k", "DBSIZE"]], ["new", "2"])


def check_points_have_it_beside_volumes(hosts):
    up(hosts, "blog", {"redis": CACHE, "web": client(hosts, volumes=["data:/data"])}, volumes={"data": {}})
    restore_and_undo(hosts, "blog")


def check_points_of_a_project_without_volumes_and_its_removal(hosts):
    up(hosts, "api", services := {"redis": CACHE, "web": client(hosts)})
    hosts.type("project set api --points every=1h")
    eventually(lambda: hosts.until_idle("api")["newest"])
    restore_and_undo(hosts, "api")
    says(hosts.type("cache ns rm api.redis --delete-keys", 1), "is the service redis")
    hosts.type("down api")
    says(hosts.type("point restore api --dry-run"), "no undo brings back the keys", "--generation")
    up(hosts, "api", services)
    same(ask(hosts, "api", "GET k"), "new")
    hosts.type("down api")
    says(hosts.type("cache ns rm api.redis --delete-keys"), "2 keys")
