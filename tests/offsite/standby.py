"""Whatever has happened to a warm standby, the project arrives there with the bytes of its point."""

from checks import eventually, same
from image_hosts import service


def sums(hosts):
    return hosts.run_in("shop", "web", "sh", "-c", "busybox md5sum /data/*")


def write(hosts, name, mib=1):
    hosts.until_idle("shop")
    hosts.run_in("shop", "web", "busybox", "dd", "if=/dev/urandom", f"of=/data/{name}", "bs=1M", f"count={mib}")
    hosts.type("point create shop")


def warm_volume(hosts, name):
    """Writes a file. Returns the standby, and the folder of the volume in which the file arrives."""
    write(hosts, name)
    standby = eventually(lambda: hosts.warm_standby("shop"))
    [file] = hosts.host_folder(standby).glob(f"data/volumes/*/_data/{name}")
    return standby, file.parent


def fail_over(hosts):
    expected, home = sums(hosts), hosts.home("shop")
    hosts.lose(home)
    hosts.fail_over("shop")
    same(sums(hosts), expected)
    hosts.power_on(home)
    hosts.until_all_are_alive()
    eventually(lambda: not hosts.docker(home, "ps", "--all", "--quiet"))


def set_up(hosts):
    hosts.up("shop", {"web": service(image=hosts.publish("shop:1", "1").name, volumes=["data:/data"])})
    hosts.type("project set shop --points every=1h --standby warm")
    eventually(lambda: hosts.warm_standby("shop"))


def check_pruned_volume_is_filled_anew(hosts):
    standby, folder = warm_volume(hosts, "pruned")
    hosts.docker(standby, "volume", "rm", folder.parent.name)
    fail_over(hosts)
    same(hosts.home("shop"), standby)


def check_changed_volume_is_filled_anew(hosts):
    standby, folder = warm_volume(hosts, "changed")
    with (folder / "changed").open("r+b") as file:
        file.write(b"the same size")
    fail_over(hosts)
    same(hosts.home("shop"), standby)


def check_power_cut_during_an_apply_leaves_no_half_file(hosts):
    standby, folder = warm_volume(hosts, "small")
    write(hosts, "large", 256)
    eventually((folder / "large").exists)
    hosts.nodes[standby].kill()
    hosts.lose(standby)
    hosts.power_on(standby)
    hosts.until_all_are_alive()
    fail_over(hosts)
