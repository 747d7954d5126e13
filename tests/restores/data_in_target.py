"""A project that was down when its fleet was lost keeps its last backup. For one host."""

import data
from data import files, follow_hint, shell, up

from checks import same, says

set_up = data.set_up


def check_newest_copy_is_not_taken_after_a_new_beginning(hosts):
    key = hosts.add_target("vault")
    up(hosts, "shop", ["data:/data"])
    hosts.type("project set shop --drill 0s")
    shell(hosts, "shop", "echo many >/data/rows")
    hosts.point_and_copy("shop")
    hosts.type("down shop")
    hosts.until_snapshot()
    hosts.lose_everything()
    rebuilt = hosts.rebuild(f"{hosts.place('vault')} --key-file {key} --confirmed-off")
    assert rebuilt.returncode == 0, rebuilt.stdout

    hosts.set_registry(is_up=True)
    says(up(hosts, "shop", ["data:/data"], "--move-without-data"), "the volume shop_data begins anew", "--target vault")
    shell(hosts, "shop", "echo none >/data/rows")
    hosts.point_and_copy("shop")
    follow_hint(hosts, hosts.type("point restore shop --target vault", code=1))
    same(files(hosts, "shop"), {"rows": "many"})
