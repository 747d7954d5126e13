"""The project of Getting started, which the guides of a new user's path go on with."""

import pages

from checks import eventually, same

GETTING_STARTED = "docs/first-steps/getting-started.md"


def write_compose_file(reader):
    reader.write("compose.yaml", pages.block(GETTING_STARTED, "yaml"))


def write_page(reader, text):
    reader.enter(f"longshore exec web sh -c 'echo {text} >/usr/share/nginx/html/index.html'")


def serves(reader, text):
    same(reader.enter("curl -s localhost:8080"), f"{text}\n")


def until_idle(reader):
    """A project has one backup, restore or move at a time."""
    eventually(lambda: not any(job["running"] for job in reader.view("project inspect shop")["jobs"]))


def until_backed_up(reader, backups=1):
    """The fleet takes a backup by itself, a moment after each deploy that has replaced the container."""
    eventually(lambda: reader.printed_by("longshore point ls shop").count("birch") >= backups)
    until_idle(reader)


def until_lost(reader, host):
    reader.machines.power_off(host)
    reader.until("longshore status", f"{host} does not respond, and 1 project is down")


def deploy_on_cedar(reader):
    """On a new fleet. The newest backup has the page `hello`."""
    reader.machines.publish("nginx")
    reader.form_fleet()
    write_compose_file(reader)
    reader.enter("longshore up --on cedar")
    write_page(reader, "hello")
    until_idle(reader)
    reader.enter("longshore point create shop")
    reader.alike = ["ash", "birch"]
