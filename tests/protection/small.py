"""A fleet of one or two hosts: the default says what it lacks, and a file's failover waits for the third host."""

from new_fleet import last_line

from checks import eventually, same, says

DISK_GIB = 0


def check_too_few_hosts_are_named(hosts):
    hosts.publish("app:1", "1")
    printed = hosts.deploy("shop", {"failover": {"max_loss": "20m"}})
    says(printed, "`failover.max_loss` takes effect once the fleet has three hosts")
    view = hosts.session("shop")
    same((view["points"], view["failover"]), (1, {"max_loss_ms": 1_200_000, "guarded": False}))
    status = hosts.type("status")
    if len(hosts.numbers) == 1:
        says(printed, "a second holder needs a second host")
        says(status, "a second holder needs a second host")
        says(last_line(printed), "shop is down until p1 returns, and no other host has a backup")
        says(hosts.problems()["one-copy"], "shop")
    else:
        says(last_line(printed), "shop is down until you act")
        same(hosts.problems(), {})


def check_listing_without_a_majority_has_the_command_of_status(hosts):
    if len(hosts.numbers) == 2:
        hosts.deploy("blog", options="--on p1")
        hosts.power_off(1)
        command = "longshore recover apply --failover"
        eventually(lambda: command in hosts.attempt_on(2, "status").stdout)
        said = hosts.attempt_on(2, "ls").stderr
        says(said, command)
        assert "group ls" not in said, said
