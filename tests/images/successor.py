"""The only host of a fleet is replaced by another."""

from checks import eventually, says


def check_leave_waits_until_the_new_host_has_the_only_copy(hosts):
    hosts.push(image := hosts.image("shop:dev", "kept"))
    token, successor = hosts.ask("token", "create", "--quiet").strip(), hosts.add_engine()
    hosts.numbers = range(1, successor + 1)
    # The image takes longer than all else that a leaving node hands over.
    with hosts.limited(successor, mbit=2):
        hosts.start_node(successor, "join", "--token", token, f"{hosts.addresses[0]}:7400")
        hosts.until_all_are_alive()
        hosts.type("leave --yes")
        hosts.lose(1)
    eventually(lambda: hosts.copies(image.name) == 1)
    says(hosts.type(f"run --rm -i --network none {image.name} cat /version"), "kept")
