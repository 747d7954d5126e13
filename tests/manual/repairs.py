"""An owner restores data, drains a host, and loses hosts until one is left."""

import pages
import shop

from checks import eventually, says

HOSTS = 3
BACKUPS = "docs/guides/backups.md"
HOSTS_PAGE = "docs/guides/hosts.md"
PAGES = [
    *(f"{BACKUPS}#{it}" for it in ("default-backups", "restore-one-file", "restore-the-whole-project", "when-a-host-dies")),
    *(f"{HOSTS_PAGE}#{it}" for it in ("drain-a-host", "replace-a-dead-host", "remove-a-living-host", "one-of-two-hosts")),
    "docs/reference/backups.md",
]


def set_up(reader):
    shop.deploy_on_cedar(reader)


def move(reader, host):
    shop.until_idle(reader)
    reader.enter(f"longshore project move shop --to {host}")
    shop.until_idle(reader)
    reader.enter("longshore point create shop")


def check_one_file_comes_back(reader):
    reader.follow(f"{BACKUPS}#default-backups")
    # The new schedule begins with a backup, which must not have the changes below.
    eventually(lambda: reader.printed_by("longshore point ls shop").split()[-1] == "policy")
    shop.until_idle(reader)
    reader.enter("longshore exec web rm /usr/share/nginx/html/index.html")
    reader.follow(f"{BACKUPS}#restore-one-file")
    shop.serves(reader, "hello")


def check_restore_and_undo(reader):
    shop.write_page(reader, "later")
    shop.until_idle(reader)
    seen = {"project undo": lambda: shop.serves(reader, "hello"), "--as staging": lambda: shop.serves(reader, "later")}
    reader.follow(f"{BACKUPS}#restore-the-whole-project", before=seen)
    shop.write_page(reader, "hello")


def check_commands_of_the_reference(reader):
    reader.machines.publish_script("library/nginx:1.27", "trap exit TERM; sleep 600 & wait")
    shop.until_idle(reader)
    reader.follow("docs/reference/backups.md")
    reader.enter("longshore rm --force site && longshore session rm site --force && longshore project set shop --standby cold")


def check_failover_by_hand(reader):
    def bring_cedar_back():
        shop.serves(reader, "hello")
        reader.machines.power_on("cedar")
        reader.until("longshore status", "--as ")

    shop.until_idle(reader)
    reader.enter("longshore point create shop")
    hooks = {"# cedar is off": lambda: shop.until_lost(reader, "cedar"), "project accept": bring_cedar_back}
    reader.follow(f"{BACKUPS}#when-a-host-dies", before=hooks)
    move(reader, "cedar")


def check_drain(reader):
    reader.follow("docs/reference/hosts.md#join")
    reader.follow(f"{HOSTS_PAGE}#drain-a-host", before={"undrain": lambda: shop.serves(reader, "hello")})


def check_dead_host_is_replaced(reader):
    shop.until_idle(reader)
    reader.enter("longshore point create shop")
    hooks = {
        "# cedar is off": lambda: shop.until_lost(reader, "cedar"),
        "token create": lambda: reader.machines.replace("cedar", "dogwood"),
    }
    reader.follow(f"{HOSTS_PAGE}#replace-a-dead-host", before=hooks, codes={"longshore status": 1})
    reader.until_settled()
    says(reader.enter("longshore status"), "3 of 3 alive, 3 voting")
    shop.serves(reader, "hello")


def check_living_host_leaves(reader):
    reader.follow(f"{HOSTS_PAGE}#remove-a-living-host")
    reader.until("longshore status", "2 of 2 alive, 1 voting")
    reader.until_settled()


def check_survivor_of_two_takes_over(reader):
    if reader.view("ls shop")["host"] != "ash":
        move(reader, "ash")
    # The page loses the voter.
    reader.enter("longshore node drain birch && longshore node undrain birch")
    reader.until("longshore node ls | grep ash", "leader")
    reader.until_settled()
    reader.enter("longshore point create shop")
    reader.machines.power_off("ash")
    reader.host = "birch"
    reader.alike = []
    reader.until("longshore status", "recover apply --failover")
    reader.follow(f"{HOSTS_PAGE}#one-of-two-hosts")
    shop.serves(reader, "hello")


def check_settings_in_the_compose_file(reader):
    reader.write("compose.yaml", pages.block(shop.GETTING_STARTED, "yaml") + pages.block(BACKUPS, "yaml"))
    reader.enter("longshore project set shop --points every=15m,keep=72h && longshore up --take-over")
    says(reader.enter("longshore project inspect shop"), "every 5m, kept 2d")
