"""A new user begins on one host, grows to three, prepares for production, and sees the project survive its host."""

import http.server
import threading

import pages
import shop

from checks import eventually, says

HOSTS = 3
MORE_HOSTS = "docs/first-steps/more-hosts.md"
PRODUCTION = "docs/first-steps/production.md"
REBOOT = "docs/guides/hosts.md#reboot-a-host"
FAILOVER = "docs/guides/backups.md#automatic-failover"
PAGES = [shop.GETTING_STARTED, MORE_HOSTS, PRODUCTION, REBOOT, FAILOVER]


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()


def check_three_nodes_on_one_machine(reader):
    nodes = []
    try:
        for command in pages.commands_of("docs/reference/install.md#three-nodes-on-one-machine"):
            # The host's own /run ends with the test.
            line = command.line.replace("/tmp/", "/run/")
            nodes.append(reader.start(f"LONGSHORE_DOCKER=none exec env -u LONGSHORE_ADVERTISE {line}"))
            reader.read(nodes[-1], "\nready\n")
        says(reader.enter("LONGSHORE_HOST=/run/birch/longshore.sock longshore node ls"), "ash", "birch", "cedar")
    finally:
        for node in nodes:
            node.kill()
            node.communicate()


def check_getting_started(reader):
    reader.machines.publish("nginx")
    shop.write_compose_file(reader)
    _, *outputs = reader.follow(shop.GETTING_STARTED, before={"longshore up": reader.until_settled})
    # Only the log of `init`, and the last lines of `status`, may use words of the internals.
    seen = "".join(output.partition("\nfleet: ")[0] for output in outputs)
    assert not pages.internal_words(seen), seen


def check_more_hosts(reader):
    def until_all_have_reported():
        reader.until_settled()
        eventually(lambda: reader.printed_by("longshore node ls").count("%") == 3 * HOSTS)

    reader.follow(f"{MORE_HOSTS}#add-the-hosts", before={"node ls": until_all_have_reported})
    reader.alike = ["birch", "cedar"]
    waits = {
        "curl": lambda: reader.until("curl -s 10.0.0.2:8080 10.0.0.3:8080", "hello\nhello"),
        "point create": lambda: shop.until_idle(reader),
    }
    reader.follow(f"{MORE_HOSTS}#see-what-has-changed", before=waits)
    says(reader.enter("longshore ls"), "cedar (pinned)")


def check_before_production(reader):
    # The fleet may test a backup on any host, also on the project's own.
    reader.alike = ["ash", "birch", "cedar"]
    # Beside the registry, where all hosts reach it.
    with http.server.ThreadingHTTPServer((reader.machines.engines.registry.split(":")[0], 0), Webhook) as webhook:
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        reader.write("url.txt", "http://{}:{}/\n".format(*webhook.server_address))
        reader.follow(PRODUCTION, before={"point test": lambda: shop.until_idle(reader)}, codes={"what-if": 1})
        reader.enter("longshore notify rm team")
        webhook.shutdown()


def check_project_survives_a_reboot_and_a_power_cut(reader):
    def reboot_and_lose_cedar():
        reader.follow(REBOOT, instead={"reboot": lambda: reader.machines.reboot("cedar")}, before={"status": until_back})
        says(reader.enter("longshore ls"), "cedar (pinned)")
        reader.machines.power_off("cedar")

    def until_back():
        reader.until("curl -s localhost:8080", "hello")
        reader.until("longshore ls", "moves, loses")
        reader.until("longshore status >/dev/null && echo protected", "protected")

    reader.alike = ["ash", "birch"]
    reader.follow(FAILOVER, before={"# cedar is off": reboot_and_lose_cedar})
