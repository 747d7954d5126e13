"""The database of the guide gets a mirror, loses its host, and keeps its last row."""

import subprocess

import pages

HOSTS = 3
PAGE = "docs/guides/mirror.md"
PAGES = [PAGE]
ORDERS = "/run/systemd-run"
# The node's unit forbids mounts, so a process outside it must start the mirror's. The proxy does without one.
SYSTEMD_RUN = f"""#!/bin/bash
[[ "$*" == *--unit=longshore-mirror-* ]] || exit 1
while [[ "$1" == --* ]]; do shift; done
echo "${{*@Q}}" >{ORDERS}
"""
STARTER = f"""
mkfifo {ORDERS}
exec 3<>{ORDERS}
(while read -r command <&3; do eval "setsid $command &"; done) </dev/null >>"$TEST_JOURNAL" 2>&1 &
"""


def on(reader, host, script):
    return subprocess.run(reader.machines.shell(host, script), stdout=subprocess.PIPE, text=True, check=True).stdout


def set_up(reader):
    machines = reader.machines
    (machines.programs / "systemd-run").write_text(SYSTEMD_RUN)
    (machines.programs / "systemd-run").chmod(0o755)
    for host in machines.running():
        on(reader, host, STARTER)
    machines.publish("postgres")
    reader.form_fleet()
    reader.alike = ["ash", "birch", "cedar"]


def check_last_row_survives_and_the_image_is_plain_ext4(reader):
    compose = pages.block("docs/guides/database.md", "yaml")
    reader.write("compose.yaml", compose)
    on(reader, "ash", "echo secret | longshore secret set db_password && longshore up --on cedar")
    reader.write("compose.yaml", f"{compose}\n{pages.block(PAGE, 'yaml')}")

    def write_and_cut():
        on(reader, "ash", "longshore exec db psql -U postgres -c 'create table orders as select 42 as id'")
        reader.machines.power_off("cedar")
        reader.until("longshore exec db pg_isready -h 127.0.0.1", "accepting connections")

    def go_to_the_new_home():
        assert on(reader, "ash", "longshore exec db psql -U postgres -Atc 'select id from orders'") == "42\n"
        reader.host = on(reader, "ash", "longshore project mirror shop | sed -n 's/^home: *//p'").strip()
        on(reader, "ash", "longshore compose stop")
        image = on(reader, reader.host, "ls -t /var/lib/longshore/mirrors | head -1").strip()
        reader.stand_ins["5f0c2a91d37e4b68"] = image

    reader.follow(PAGE, before={"has lost power": write_and_cut, "ls -lt": go_to_the_new_home})
    assert on(reader, reader.host, "cat /mnt/shop_data.g*/PG_VERSION; umount /mnt") == "15\n"
