"""What the owner of an application sees and does, from the login to the loss of its host."""

import json
import re
import tarfile

from desk import go_to, look
from playwright.sync_api import expect

from checks import eventually, same, says

ORIGIN = "http://127.0.0.1:7400"
HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>"
SERVER = f"trap 'exit 0' TERM; echo '{HOSTILE}'; echo ready; busybox httpd -f -h / & wait"
CHANGES = re.compile("Restart|Roll back|Back up now|Restore|Download|Fail over")


def set_up(hosts):
    hosts.publish("app:1", "1")
    server = {"image": f"{hosts.registry}/app:1", "restart": "always", "command": ["sh", "-c", SERVER]}
    server["deploy"] = {"update_config": {"monitor": "200ms"}}
    site = {"expose": [80], "x-longshore": {"routes": [{"domain": "shop.test", "tls": "off"}]}}
    hosts.up("shop", {"web": server | site | {"volumes": ["data:/data"]}}, "--on cedar")
    job = {"image": server["image"], "command": ["sh", "-c", "exit 0"], "triggers": {"manual": True}}
    (file := hosts.files / "quiet.yaml").write_text(
        json.dumps({"name": "quiet", "services": {"web": server}, "jobs": {"tidy": job}})
    )
    hosts.type(f"up -f {file} --on birch")
    hosts.until_copied("app")


def in_shop(hosts, script):
    return hosts.command("exec", "shop-web", "sh", "-c", script).stdout.strip()


def press(page, place, label):
    """Returns the question."""
    place.get_by_role("button", name=label).click()
    expect(page.locator("dialog")).to_be_visible()
    return page.locator("dialog")


def on_a_terminal(hosts):
    return hosts.run("script", "-qec", f"{hosts.longshore} --data-dir {hosts.folder / '1'} ui", "/dev/null").stdout


def api(hosts, method, path, secret, body=None):
    return hosts.request(f"/v1/{path}", port=7400, method=method, secret=secret, body=json.dumps(body or {}))


def check_scripts_get_the_address_alone(hosts):
    printed = hosts.command("ui")
    same(printed.stdout, f"{ORIGIN}/ui/\n")
    says(printed.stderr, "longshore ui --link", "ssh -N -L 7400:127.0.0.1:7400")
    assert "LSL1" not in printed.stderr, printed.stderr
    says(on_a_terminal(hosts), f"{ORIGIN}/ui/#login=LSL1-", "once as root on ash", "ssh -N -L 7400:127.0.0.1:7400")


def check_link_logs_in_once(hosts):
    link = hosts.link()
    with hosts.tab(link) as page:
        expect(page.locator("#user")).to_contain_text("root on ash")
        assert "login" not in page.url, page.url
        page.reload()
        expect(page.locator("#user")).to_contain_text("root on ash")
        with hosts.tab(link) as second:
            expect(second.get_by_role("alert")).to_contain_text("already used, and each link works only once; run longshore ui")
            look(second, "link-used")
            second.get_by_role("button", name="Only look").click()
            go_to(second, "shop", "Overview")
            expect(second.locator("#services .row")).to_have_count(1)
            expect(second.get_by_role("button", name=CHANGES)).to_have_count(0)

        secret = page.evaluate("sessionStorage.token")
        for path in ("dashboard/links", "tokens", "projects/shop/deploys"):
            same((path, api(hosts, "POST", path, secret)[0]), (path, 403))
        with page.expect_navigation():
            page.get_by_role("button", name="Log out").click()
        same(api(hosts, "POST", "projects/shop/restart", secret)[0], 401)
    same(api(hosts, "POST", "dashboard/links", None)[0], 403)
    assert link.split("=")[1] not in (hosts.folder / "1.log").read_text()
    says(hosts.type("audit ls"), "dashboard/login")


def check_login_runs_only_declared_jobs(hosts):
    with hosts.tab(hosts.link()) as page:
        go_to(page, "quiet", "Overview")
        secret = page.evaluate("sessionStorage.token")
        changes = [{"command": ["true"]}, {"entrypoint": ["true"]}, {"env": ["A=1"]}, {"user": "0"}, {"service": "web"}]
        for change in changes:
            status, answer = api(hosts, "POST", "projects/quiet/run", secret, {"service": "tidy"} | change)
            same((change, status), (change, 403))
            says(answer, "runs only jobs")
        press(page, page.locator("#jobs"), "Run now").get_by_role("button", name="Run now").click()
        expect(page.locator("#jobs")).to_contain_text("code 0")


def check_data_with_one_copy_is_not_well(hosts):
    same(hosts.view("point ls shop") or [], [])
    with hosts.tab(hosts.link()) as page:
        expect(page.locator("#summary")).to_have_text("The data of shop has only one copy.")
        expect(page.locator(".project[data-key=shop]")).to_contain_text("If cedar dies: its data is lost")
        expect(page.locator("#ring, #events")).to_have_count(0)
        expect(page.locator("#problems")).to_contain_text("data of shop has only one copy")
        look(page, "one-copy")
        page.get_by_role("link", name="Fleet").click()
        expect(page.locator("#ring path")).to_have_count(256)
        expect(page.locator("#events")).to_be_visible()
        look(page, "fleet")


def check_charts_show_only_their_own_project(hosts):
    def newest(project):
        return (hosts.ask_node(f"/v1/projects/{project}/usage")["samples"] or [None])[-1]

    def has_requests():
        same([hosts.request("/version", "shop.test")[0] for _ in range(5)], [200] * 5)
        return (newest("shop") or {}).get("requests_per_s") and newest("quiet")

    eventually(has_requests)
    assert newest("shop")["memory_bytes"] > 0
    same(newest("quiet")["requests_per_s"], 0)
    with hosts.tab(hosts.link()) as page:
        go_to(page, "shop", "Overview")
        for span in ("Day", "Hour"):
            page.get_by_role("button", name=span).click()
            expect(page.locator(".chart .line[d^=M]")).to_have_count(3)
        expect(page.locator(".chart[data-key=Memory] b")).to_contain_text("iB")
        look(page, "project")


def check_hostile_text_stays_text(hosts):
    hosts.command("point", "create", "shop", "--label", HOSTILE)
    with hosts.tab(hosts.link()) as page:
        go_to(page, "shop", "Logs")
        expect(page.locator("#output > div span")).to_have_text([HOSTILE, "ready"])
        in_shop(hosts, r"printf '\033[31mred\033[0m\n' >/proc/1/fd/1")
        expect(page.locator("#output > div span")).to_have_text([HOSTILE, "ready", "red"])
        look(page, "logs")
        page.get_by_label("Search").fill("<IMG")
        expect(page.locator("#output > div span")).to_have_text([HOSTILE])
        expect(page.locator("main img, main script")).to_have_count(0)
        page.get_by_label("Search").fill("")
        in_shop(hosts, r"(seq 20000; head -c 3000000 /dev/zero | tr '\0' x; echo; echo last) >/proc/1/fd/1")
        expect(page.locator("#output span").last).to_have_text("last")
        assert page.locator("#output > div").count() <= 2000
        assert len(page.locator("#output").text_content()) < 500_000
        go_to(page, "shop", "Backups")
        expect(page.locator("#backups")).to_contain_text(HOSTILE)
        expect(page.locator("main img, main script")).to_have_count(0)
        page.goto(f"{ORIGIN}/ui/#/projects/{HOSTILE}")
        expect(page.locator("main")).to_contain_text("No such project")


def check_backup_is_downloaded_and_restored(hosts):
    in_shop(hosts, "echo first >/data/row")
    with hosts.tab(hosts.link()) as page:
        go_to(page, "shop", "Backups")
        rows = page.locator("#backups .row")
        before = len(hosts.view("point ls shop") or [])
        page.get_by_role("button", name="Back up now").click()
        expect(rows).to_have_count(before + 1)
        hosts.until_idle("shop")
        with page.expect_download() as begun:
            rows.first.get_by_role("button", name="Download").click()
        # Not a blob, which would be in the page's memory.
        assert begun.value.url.startswith(f"{ORIGIN}/v1/dashboard/download?pass="), begun.value.url
        assert re.fullmatch(r"shop-pt-[\d-]+\.tar", begun.value.suggested_filename), begun.value.suggested_filename
        with tarfile.open(begun.value.path()) as archive:
            same([archive.extractfile(it).read() for it in archive if it.name.endswith("/row")], [b"first\n"])
        same(hosts.request(begun.value.url.removeprefix(ORIGIN), port=7400)[0], 401)
        look(page, "backups")

        in_shop(hosts, "echo second >/data/row")
        press(page, rows.first, "Restore").get_by_role("button", name="Cancel").click()
        same(hosts.until_idle("shop")["jobs"][-1]["kind"], "point")
        for place, label, row in ((rows.first, "Restore", "first"), (page.locator("#backups"), "Undo", "second")):
            question = press(page, place, label)
            expect(question).to_contain_text("All writes since")
            look(page, label.lower())
            question.get_by_role("button", name=label).click()
            expect(page.locator("#result")).to_contain_text(f"The {label.lower()} of shop has begun")
            hosts.until_idle("shop")
            same(in_shop(hosts, "cat /data/row"), row)
        go_to(page, "shop", "Deploys")
        expect(page.locator("#deploys .row").first).to_contain_text("Restore")
        look(page, "deploys")


def check_buttons_follow_the_role(hosts):
    eventually(lambda: hosts.view("point ls shop") or hosts.type("point create shop"))
    hosts.type("restart shop")
    for name, options, buttons in (
        ("viewer", "--role viewer", set()),
        ("stranger", "--role admin --session quiet", set()),
        ("operator", "--role operator", {"Restart", "Roll back", "Back up now"}),
        ("admin", "--role admin", {"Restart", "Roll back", "Back up now", "Restore", "Download"}),
    ):
        with hosts.tab(hosts.link(hosts.add_user(name, options))) as page:
            expect(page.locator("#user span")).to_have_text(name)
            go_to(page, "shop", "Logs")
            expect(page.locator("#logs")).to_contain_text("ready" if buttons else "Your role does not allow")
            found = set()
            for tab, rows in {"Overview": "#services", "Deploys": "#deploys", "Backups": "#backups"}.items():
                go_to(page, "shop", tab)
                expect(page.locator(f"{rows} .row").first).to_be_visible()
                found |= set(page.get_by_role("button", name=CHANGES).all_inner_texts())
            same((name, found - {"Roll back"}), (name, buttons - {"Roll back"}))
            assert "Roll back" not in found - buttons, name
            point = {"point": hosts.view("point ls shop")[-1]["id"]}
            status = api(hosts, "POST", "dashboard/download", page.evaluate("sessionStorage.token"), point)[0]
            same((name, status), (name, 201 if "Download" in buttons else 403))


def check_login_ends_with_its_token(hosts):
    token = hosts.add_user("leaver", "--role admin")
    unused = hosts.link(token)
    [secure] = re.findall(r"https://\S+", on_a_terminal(hosts))
    with hosts.tab(secure) as page:
        expect(page.locator("#user")).to_contain_text("root on ash")
    with hosts.tab(hosts.link(token)) as page:
        expect(page.locator("#user")).to_contain_text("leaver")
        hosts.type(f"access token revoke {token.split('-')[2]}")
        expect(page.locator("#login [role=alert]")).to_contain_text("token")
    with hosts.tab(unused) as page:
        expect(page.locator("#login [role=alert]")).to_contain_text("token")
    with hosts.tab(hosts.link(hosts.add_user("removed", "--role admin"))) as page:
        expect(page.locator("#user")).to_contain_text("removed")
        hosts.type("access user rm removed")
        expect(page.locator("#login")).to_be_visible()


def check_incident_comes_first_and_its_button_works(hosts):
    in_shop(hosts, "echo saved >/data/row")
    hosts.type("point create shop")
    in_shop(hosts, "echo lost >/data/row")
    watcher = hosts.link(hosts.add_user("watcher", "--role viewer"))
    hosts.lose(3)
    with hosts.tab(watcher) as page:
        expect(page.locator("#incident")).to_contain_text("longshore project failover shop --confirmed-off")
        go_to(page, "shop", "Logs")
        expect(page.locator("#logs")).to_contain_text("Your role does not allow")
        expect(page.locator("#incident button")).to_have_count(0)
    with hosts.tab(hosts.link()) as page:
        expect(page.locator("main > :first-child")).to_contain_text("cedar does not respond, and 1 project is down")
        expect(page.get_by_role("button", name="Fail over")).to_be_visible()
        look(page, "incident")
        go_to(page, "shop", "Backups")
        expect(page.locator("#backups .row").first.get_by_role("button")).to_have_text(["Download", "Fail over"])
        page.get_by_role("link", name="Projects").click()
        question = press(page, page.locator("#incident"), "Fail over")
        expect(question).to_contain_text(re.compile(r"All writes since .* are lost: up to \d+\s(s|min)"))
        look(page, "failover")
        question.get_by_role("button", name="Fail over").click()
        expect(question).to_be_visible()
        question.get_by_label("cedar is off").check()
        question.get_by_role("button", name="Fail over").click()
        expect(page.locator(".project[data-key=shop] .pill")).to_have_text("running")
        hosts.until_idle("shop")
        same(in_shop(hosts, "cat /data/row"), "saved")
        go_to(page, "shop", "Backups")
        expect(page.locator(".notices")).to_contain_text("only on cedar")
        look(page, "set-aside")
        press(page, page.locator(".notices"), "Accept the loss").get_by_role("button", name="Accept").click()
        expect(page.locator(".notices")).not_to_contain_text("only on cedar")


def check_root_logs_in_without_a_quorum(hosts):
    for number in hosts.alive()[1:]:
        hosts.lose(number)
    with hosts.tab(hosts.link()) as page:
        expect(page.locator("#user")).to_contain_text("root on ash")
        expect(page.locator("#incident")).to_contain_text("do not respond")
        look(page, "no-quorum")
