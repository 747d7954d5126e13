"""The applications of docs/examples on three hosts, with some visitors. This takes the README's picture:

README_PICTURE=$PWD/docs/images/dashboard.png scripts/soak dashboard-examples

The text is set in Inter if Debian's fonts-inter is installed.
"""

import math
import os
import time

from desk import go_to, look
from playwright.sync_api import expect

from applications import APPLICATIONS, copy_example, when_it_answers
from hosts import SCRIPTS

PICTURE = os.environ.get("README_PICTURE")
HOMES = {"notes": "ash", "wordpress": "birch", "php": "cedar", "edge": "cedar"}
# The service that gets a domain, with its port.
SITES = {"notes": ("web", 8000), "wordpress": ("wordpress", 80), "edge": ("proxy", 80)}
# The charts get a point every 30 s.
VISITS_S = 300 if PICTURE else 70
BUSY_PERCENT = 60


def set_up(hosts):
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry)
    for number in hosts.numbers:
        hosts.docker(number, "network", "create", "edge")
    for project, home in HOMES.items():
        copy_example(project, folder := hosts.files / project)
        if project in SITES:
            service, port = SITES[project]
            route = f"{{routes: [{{domain: {project}.localhost, port: {port}, tls: 'off'}}]}}"
            (folder / "compose.override.yaml").write_text(f"services: {{{service}: {{x-longshore: {route}}}}}")
        hosts.command("up", "--on", home, cwd=folder)
    for application in APPLICATIONS.values():
        site = application.site("127.0.0.1", application.port)
        when_it_answers(site.set_up)
        site.write()
        hosts.type(f"project set {application.projects[0]} --points every=5m,keep=24h --failover auto --max-loss 10m")


def is_busy(hosts):
    """The hosts share this machine's processors with whatever else runs on it."""
    return any(int(host["used"][0].rstrip("%")) > BUSY_PERCENT for host in hosts.ask_node("/v1/overview")["hosts"])


def check_examples_have_their_charts_and_pages(hosts):
    began = time.monotonic()
    while (elapsed := time.monotonic() - began) < VISITS_S or (PICTURE and elapsed < 2 * VISITS_S and is_busy(hosts)):
        for phase, (project, path) in enumerate({"notes": "/notes", "edge": "/notes", "wordpress": "/wp-login.php"}.items()):
            for _ in range(round(3 + 3 * math.sin(elapsed / 30 + 2 * phase))):
                hosts.request(path, f"{project}.localhost")
        time.sleep(1)
    with hosts.tab(hosts.link()) as page:
        expect(page.locator("#summary")).to_contain_text("All is well")
        expect(page.locator(".project .line[d^=M]")).to_have_count(2 * len(HOMES))
        expect(page.locator(".cost")).to_have_count(len(hosts.numbers))
        hosts_box = page.locator("#hosts").bounding_box()
        page.set_viewport_size({"width": 1440, "height": round(hosts_box["y"] + hosts_box["height"]) + 19})
        if PICTURE:
            page.screenshot(path=PICTURE)
        look(page, "examples")
        for tab, content in {"Overview": ".canvas", "Logs": "#output b", "Deploys": ".row", "Backups": ".row"}.items():
            go_to(page, "notes", tab)
            expect(page.locator(content).first).to_be_visible()
            look(page, f"examples-{tab.lower()}")
