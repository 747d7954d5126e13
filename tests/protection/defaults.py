"""Default backups and their limits, the settings of a file, and drains. Needs three hosts."""

import os
import time

from new_fleet import last_line

from checks import eventually, same, says
from layers import MIB

DISK_GIB = 1
MINUTE_MS = 60_000


def set_up(hosts):
    hosts.publish("app:1", "1")


def check_unchanged_file_is_backed_up(hosts):
    line = last_line(hosts.deploy("plain", options="--on p2"))
    same(
        line,
        "If p2 dies: plain is down until you act, and loses at most 11 min of writes; "
        "then run `longshore project failover plain --confirmed-off`",
    )
    view = hosts.session("plain")
    same((view["schedule"]["every_ms"], view["backup"]["pause_ms"], view["failover"]), (10 * MINUTE_MS, 1_000, None))
    says(hosts.type("ls"), "IF HOST DIES", "waits, loses 11 min")
    same(last_line(hosts.type("ls plain")), line)
    same(hosts.problems(), {})

    says(last_line(hosts.deploy("site", options="--on p2", mounts=[], command=["sleep", "999"], init=True)), "loses nothing")
    hosts.type("stop site")
    says(hosts.type("ls"), "not up")
    says(hosts.deploy("plain", {"failover": "auto"}), "only moves projects without data", "max_loss: 20m")
    hosts.type("down plain")
    hosts.type("down site")


def check_no_backups_is_remembered(hosts):
    hosts.deploy("scratch")
    says(hosts.type("project set scratch every=2m failover=auto"), "only stored as a text", "--points", "--failover auto")
    says(hosts.type("project set scratch --backup every=5m", 2), "--points every=15m")
    hosts.type("project set scratch --no-points")
    hosts.deploy("scratch", options="--force-recreate")
    same(hosts.session("scratch")["schedule"], None)
    hosts.type("down scratch")

    says(last_line(hosts.deploy("cache", {"backup": False})), "no other host has a backup of volume cache_data")
    same((hosts.session("cache")["points"], list(hosts.problems())), (0, ["backups-off"]))
    says(last_line(hosts.deploy("cache")), "loses at most 11 min")
    hosts.type("down cache")


def check_deploy_that_hangs_is_backed_up(hosts):
    never_healthy = {"test": ["CMD", "sh", "-c", "exit 1"], "interval": "1s", "start_period": "10m"}
    hosts.deploy("stuck", options="--detach", healthcheck=never_healthy)
    assert "stays up" not in hosts.type("ls")
    eventually(lambda: hosts.session("stuck")["points"], 50)
    same(hosts.view("ls stuck")["state"], "deploying")
    says(hosts.type("ls"), "not known yet")
    hosts.type("down stuck")


def check_backups_end_and_begin_again(hosts):
    settings = {"backup": {"every": "10s"}, "failover": {"max_loss": "10m"}}
    hosts.deploy("again", settings)
    for options in ("--dry-run", ""):
        printed = hosts.deploy("again", {"backup": False}, options)
        says(printed, "ends the backups of again")
        assert "keeps what it said" not in printed, printed
    # Until the last backup is older than the schedule allows.
    time.sleep(15)
    printed = hosts.deploy("again", settings)
    assert "fleet's default" not in printed, printed
    says(last_line(printed), "again starts on p", " s, and loses at most")
    hosts.type("down again")


def check_file_wins_at_each_deploy(hosts):
    settings = {"backup": {"every": "1m", "daily": 3}, "failover": {"max_loss": "5m", "wait": "20s"}, "labels": {"team": "web"}}
    hosts.deploy("shop", settings, "--dry-run")
    same(hosts.view("project inspect shop"), None)
    printed = hosts.deploy("shop", settings)
    says(last_line(printed), "shop starts on p", "loses at most")
    assert "waits for the backup" not in printed, printed
    says(hosts.type("project set shop --points every=2m --ttl 1h"), "`backup.every`", "wins at each deploy")
    hosts.deploy("shop", settings, environment={"VERSION": "2"})
    hosts.type("rollback shop")
    view = hosts.session("shop")
    same((view["schedule"]["every_ms"], view["ttl_ms"], view["labels"]), (MINUTE_MS, 60 * MINUTE_MS, {"team": "web"}))
    same((view["backup"]["retention"]["daily"], view["failover"]["max_loss_ms"]), (3, 5 * MINUTE_MS))

    says(hosts.deploy("shop", {"backup": {"every": "10m"}, "failover": {"max_loss": "5m"}}, code=2), "raise `failover.max_loss`")
    says(hosts.deploy("shop", {"backup": {"every": "15M"}}, code=2), "compose.yaml:1", "15M")
    says(hosts.deploy("shop", {"failover": {"wait": "10s"}}, code=2), "max_loss: 20m")
    says(hosts.deploy("shop", {"backup": False, "failover": {"max_loss": "20m"}}, code=2), "remove `backup: false`")
    says(hosts.deploy("shop"), "no longer has `failover.max_loss`", "`backup.daily`")
    view = hosts.session("shop")
    same((view["schedule"]["every_ms"], view["failover"]), (MINUTE_MS, None))
    hosts.type("down shop")


def check_file_needs_the_rights_of_project_set(hosts):
    hosts.type("access user add dev --role developer")
    token = hosts.command("access", "token", "create", "dev").stdout.strip()

    def deploy(settings, code):
        words = ["--host", hosts.folder / "1/run/api.sock", "up", "-f", hosts.write_file("team", settings)]
        return hosts.run("env", f"LONGSHORE_TOKEN={token}", hosts.longshore, *words, code=code).stderr

    says(deploy({"failover": {"max_loss": "20m"}}, 3), "x-longshore", "restore")
    same(hosts.view("ls team"), None)
    deploy(None, 0)
    deploy({"backup": {"every": "5m"}}, 0)
    deploy({"backup": {"every": "5m"}}, 0)
    deploy({"backup": {"every": "5m", "keep": "10m"}}, 3)

    # The default would expire the backups that an admin has chosen to keep.
    hosts.type("project set team --no-points")
    deploy({"backup": False}, 0)
    deploy(None, 3)
    hosts.type("down team")


def check_project_from_git_has_backups_failover_and_domain(hosts):
    web = {"x-longshore": {"routes": [{"domain": "blog.test", "port": 80, "tls": "off"}]}}
    folder = hosts.write_file("blog", {"failover": {"max_loss": "20m"}}, **web).parent
    script = "git init -q && git add -A && git -c user.name=ci -c user.email=ci@example commit -qm first"
    hosts.run("sh", "-c", script, cwd=folder)
    hosts.type(f"follow {hosts.serve_git()}{folder} -p blog --key-secret git-key")
    eventually(lambda: (view := hosts.session("blog"))["points"] and view["failover"]["guarded"])
    hosts.run_in("blog", "app", "sh", "-c", "echo hello >/data/index.html")
    same(hosts.run("curl", "-sf", "--noproxy", "*", "-H", "Host: blog.test", hosts.addresses[0]).stdout, "hello\n")
    hosts.type("unfollow blog")
    hosts.type("down blog")


def check_media_folder_larger_than_the_other_disks(hosts):
    def free_mib(number):
        space = os.statvfs(hosts.host_folder(number))
        return space.f_bavail * space.f_frsize // MIB

    before = [free_mib(number) for number in hosts.numbers]
    media = hosts.files / "films" / "media"
    media.mkdir(parents=True)
    with (media / "film").open("wb") as film:
        for _ in range(max(before) + 100):
            film.write(os.urandom(MIB))
    mount = {"type": "bind", "source": "./media", "target": "/data", "x-longshore": {"data": True}}
    printed = hosts.deploy("films", mounts=[mount])
    limit = ["default backups may take only", "`x-longshore: {backup: false}`"]
    says(printed, *limit)
    says(last_line(printed), "If p1 dies: films is down until p1 returns, and no other host has a backup")
    says(hosts.type("status"), *limit)
    says(hosts.problems()["one-copy"], "films")
    says(hosts.type("doctor"), "one-copy")
    assert all(free_mib(number) > free - 50 for number, free in zip(hosts.numbers, before, strict=True))
    hosts.type("down films")


def check_drain_moves_projects_without_a_schedule(hosts):
    hosts.type("project defaults --backups off")
    hosts.deploy("wiki", options="--on p3")
    hosts.run_in("wiki", "app", "sh", "-c", "echo kept >/data/page")
    same(hosts.session("wiki")["schedule"], None)
    hosts.type("node drain p3 --deadline 90s")
    assert hosts.home("wiki") != 3
    same(hosts.run_in("wiki", "app", "cat", "/data/page"), "kept\n")
    hosts.type("down wiki")
    hosts.type("node update p3 --availability active")
    hosts.type("project defaults --backups on")


def check_hints_for_a_dead_host_work_as_printed(hosts):
    hosts.deploy("lost", options="--on p3")
    [first] = hosts.view("point ls lost")
    hosts.type("point create lost")
    hosts.power_off(3)
    hosts.nodes[3].wait()
    command = "longshore project failover lost --confirmed-off"
    eventually(lambda: command in hosts.attempt_on(1, "status").stdout)
    says(hosts.type("point create lost", 1), f"`{command}`")
    says(hosts.type(f"point restore {first['id']} --dry-run", 1), f"--point {first['id']} --confirmed-off`")
    says(hosts.type(f"project failover lost --point {first['id']}", 1), f"`{command} --point {first['id']}`")
    says(hosts.type("node drain p3 --deadline 3s", 1), f"`{command}`")
    says(hosts.type(f"project failover lost --confirmed-off --point {first['id']} --yes"), "once p3 is back")
    hosts.power_on(3)
    hosts.until_all_are_alive()
    hosts.type("node undrain p3")
    hosts.type("down lost")


def check_drain_does_not_wait_for_a_path_of_the_host(hosts):
    (path := hosts.host_folder(3) / "uploads").mkdir()
    printed = hosts.deploy("pinned", options="--on p3", mounts=["data:/data", f"{path}:/uploads"])
    says(printed, "`x-longshore: {backup: true}`")
    says(last_line(printed), f"no other host has a backup of folder {path}")
    says(hosts.problems()["one-copy"], "pinned")
    says(hosts.type("node drain p3 --deadline 60s", 5), "pinned-app")
    hosts.type("down pinned")
    hosts.type("node update p3 --availability active")
