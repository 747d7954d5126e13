"""The checks build on each other: `shop` has no backup at first."""

import json
import re
from pathlib import Path

from checks import eventually, same, says
from forecasts import Trial, database
from image_hosts import service

MARKER = "m4rker"


def file_of_site(hosts, **keys):
    (secret := hosts.files / "secret").write_text(MARKER)
    (mounted := hosts.files / "site.conf").write_text(MARKER)
    mounts = [f"./{mounted.name}:/site.conf:ro", *keys.pop("volumes", [])]
    app = service(image=hosts.shell, environment={"A": MARKER}, labels={"a": MARKER}, secrets=["s"], volumes=mounts, **keys)
    app["entrypoint"] = ["sh", "-c", "trap exit TERM; sleep 9999 & wait", MARKER]
    content = {"name": "site", "services": {"app": app}, "secrets": {"s": {"file": str(secret)}}, "volumes": {"data": {}}}
    (file := hosts.files / "site.yaml").write_text(json.dumps(content))
    return file


def set_up(hosts):
    hosts.shell = hosts.publish("shell:1", "1").name
    hosts.up("shop", {"db": database(hosts.shell)}, "--on p3")
    hosts.type(f"up -f {file_of_site(hosts)} --on p3")
    eventually(lambda: hosts.view("what-if dies p3 --allow shop")["verdict"] == "safe")


def check_bad_questions_are_wrong_usage(hosts):
    says(hosts.type("what-if dies nowhere", 2), "nowhere", "node ls")
    says(hosts.type("what-if dies --zone <b>", 2), "no zone", "no host has a zone")
    says(hosts.type("what-if cut p1 p1", 2) + hosts.type("what-if cut p1 p2 p3", 2), "two different hosts")
    says(hosts.type("what-if dies p3 --html /nowhere/page.html", 2), "cannot write")


def check_deploy_says_what_gets_worse_and_changes_nothing(hosts):
    before = hosts.containers()
    says(hosts.type(f"what-if deploy -f {file_of_site(hosts, hostname='new')}"), "no project stops")
    answer = hosts.type(f"what-if deploy -f {file_of_site(hosts, volumes=['data:/data'])}", 1)
    says(answer, "It gets worse if p3 dies", "site has no other copy of volume site_data")
    assert "shop" not in answer, answer
    same((hosts.containers(), hosts.view("ls site")["revision"]), (before, 1))


def check_no_output_has_a_secret_and_the_scenario_has_no_name(hosts):
    page, scenario = hosts.files / "page.html", hosts.files / "fleet.toml"
    for question in ["--all", "dies p3", "cut p3", "drain p3", f"deploy -f {file_of_site(hosts, volumes=['data:/data'])}"]:
        # A drain moves data that has no backup too.
        code = 0 if question == "drain p3" else 1
        printed = [hosts.type(f"what-if {question} {option}", code) for option in ("--format json", f"--html {page}")]
        for text in [*printed, page.read_text()]:
            assert "site" in text or "shop" in text, text
            assert MARKER not in text and "<script" not in text, text
    hosts.type(f"what-if --scenario {scenario}")
    assert not re.search(f"shop|site|{MARKER}", scenario.read_text())
    plan = json.loads(
        hosts.run(Path(hosts.longshore).with_name("longshore-sim"), "expand", "--seed", "1", "--scenario", scenario).stdout
    )
    same([it["database"] for it in plan["load"]["applications"]["projects"]], ["named", None])
    assert plan["faults"] and "not your fleet" in plan["description"]


def check_line_of_one_project_is_that_of_the_whole_fleet(hosts):
    def brief(query):
        return {it["project"]: [it["host"], it["brief"]] for it in hosts.ask_node(f"/v1/what-if/projects{query}")}

    same(sorted(whole := brief("")), ["shop", "site"])
    same(brief("?project=shop") | brief("?project=site") | brief("?project=unknown"), whole)


def check_printed_fix_removes_the_finding_and_the_forecast_comes_true(hosts):
    answer = hosts.type("what-if dies p3 --max-loss 2m --max-down 80s", 1)
    says(answer, "If p3 dies, 2 of 2 projects stop. 1 comes back by itself.", "all of volume shop_data")
    says(hosts.attempt_on(1, "doctor").stdout, "the worst case\n  If p3 dies")
    hosts.type(re.search(r"now: +longshore (.*)", answer)[1])
    eventually(lambda: hosts.view("what-if --all --max-loss 2m")["verdict"] == "safe")
    says(hosts.type("what-if dies p3 --max-down 2s", 1), "longer than --max-down")
    same(sorted(Trial(hosts, "dies p3").run()), ["shop", "site"])


def check_what_is_unknown_is_not_safe(hosts):
    hosts.until_all_are_alive()
    hosts.lose(3)
    eventually(lambda: "no answer from p3" in hosts.attempt_on(1, "what-if", "dies", "p3").stdout)
    says(hosts.type("what-if dies p3", 5), "as far as is known")
    says(hosts.type("what-if dies p2", 1), "The control group has no majority", "longshore recover apply --failover")
    hosts.lose(2)
    says(hosts.type("what-if --all", 1), "the projects of a silent group are left out")
