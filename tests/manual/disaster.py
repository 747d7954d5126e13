"""An owner adds a bucket, loses two hosts and then all, rebuilds the fleet, and returns to Compose."""

import re

import pages
import shop

from checks import says
from object_store import ObjectStore

HOSTS = 3
OFFSITE = "docs/guides/offsite.md"
REBUILD = "docs/guides/rebuild.md"
LEAVING = "docs/guides/leaving.md"
LOST_MAJORITY = "docs/reference/hosts.md#lost-majorities"
PAGES = [OFFSITE, REBUILD, LEAVING, LOST_MAJORITY]
JOIN = "longshore join --service --token LSJ1-... 10.0.0.1:7400"


def write_credentials(reader, store, page):
    secret = re.search(r"aws_secret_access_key = (.*)", store.credentials().read_text())[1]
    reader.write("s3.env", pages.block(page, "ini").replace("your-access-key", "admin").replace("your-secret-key", secret))


def add_bucket(reader, store):
    store.make_bucket("backups")
    reader.stand_ins["https://s3.example.com"] = store.endpoint
    write_credentials(reader, store, OFFSITE)
    reader.follow(OFFSITE, before={"--offsite none": lambda: shop.serves(reader, "hello")})
    reader.enter("longshore project set shop --offsite vault")
    shop.write_page(reader, "hello")
    shop.until_idle(reader)
    reader.enter("longshore point create shop && longshore target copy shop")


def read_without_a_fleet(reader, store):
    reader.write("key", reader.secrets["LSRK-..."])
    reader.stand_ins["/mnt/backups"] = f"s3://backups/prod --endpoint {store.endpoint} --credentials-file s3.env"
    reader.follow("docs/reference/offsite.md#read-files-without-a-fleet")
    says(reader.enter("cat index.html && tar -tf shop.tar"), "hello", "index.html")


def lose_the_majority(reader):
    reader.alike = []
    reader.machines.power_off("birch")
    reader.machines.power_off("cedar")
    reader.until("longshore recover plan", "2 of 3 nodes do not answer")
    reader.follow(LOST_MAJORITY)
    reader.until("curl -s localhost:8080", "hello")


def rebuild(reader, store):
    def type_on_three_hosts():
        [line] = [command.line for command in pages.commands_of(REBUILD) if "--hosts 3" in command.line]
        process = reader.start(line)
        printed = reader.read(process, ":7400\n")
        for host in ("birch", "cedar"):
            reader.enter(JOIN, host)
        return printed + reader.finish(process)

    for host in ("ash", "birch", "cedar"):
        reader.machines.replace(host, host)
    reader.machines.set_registry(is_up=False)
    write_credentials(reader, store, REBUILD)
    reader.write("key", reader.secrets["LSRK-..."])
    reader.follow(REBUILD, instead={"--hosts 3": type_on_three_hosts})
    shop.until_idle(reader)
    reader.enter("longshore point create shop && longshore target copy shop")
    reader.machines.set_registry(is_up=True)


def check_fleet_comes_back_from_a_bucket(reader):
    # Beside the registry, where all hosts reach it.
    with ObjectStore(reader.machines.engines.registry.split(":")[0]) as store:
        shop.deploy_on_cedar(reader)
        add_bucket(reader, store)
        read_without_a_fleet(reader, store)
        lose_the_majority(reader)
        rebuild(reader, store)
        reader.enter("longshore project set shop --offsite none")


def check_project_returns_to_compose_and_is_deleted(reader):
    shop.write_compose_file(reader)
    if reader.view("ls shop")["host"] != "cedar":
        reader.enter("longshore project move shop --to cedar")
    shop.until_idle(reader)
    waits = {
        "curl": lambda: reader.until("curl -s 10.0.0.1:8080", "hello"),
        "down --volumes": lambda: shop.serves(reader, "hello"),
    }
    reader.follow(LEAVING, before=waits, left_out=["apt remove"])
