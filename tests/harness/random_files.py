"""A project whose volume has random files."""

import os

from image_hosts import ImageHosts, service


def deploy_files(hosts: ImageHosts, mib: int, files: int = 1) -> None:
    """The project `shop` on the first host, with random files."""
    hosts.up("shop", {"web": service(image=hosts.publish("shop:1", "1").name, volumes=["data:/data"])}, "--on p1")
    add_files(hosts, mib, files)


def add_files(hosts: ImageHosts, mib: int, files: int) -> None:
    for number in range(files):
        hosts.run_in("shop", "web", "sh", "-c", f"busybox dd if=/dev/urandom of=/data/{number} bs=1M count={mib // files}")
    os.sync()
