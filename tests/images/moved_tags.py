"""What `up` and `update` do when a registry has moved a tag. One host is enough."""

import contextlib
import dataclasses
import http.client
import json
from typing import Any

from checks import same, says
from image_hosts import ImageHosts, service
from layers import ARCHITECTURE, OCI, Image

OTHER_ARCHITECTURE = "arm64" if ARCHITECTURE == "amd64" else "amd64"


def deploy(hosts: ImageHosts, name: str, options: str = "", **keys: object) -> str:
    """A service with a volume, whose project and repository have this name."""
    db = service(image=f"{hosts.registry}/{name}:1", volumes=["data:/data"], **keys)
    return hosts.up(name, {"db": db}, options)


def runs(hosts: ImageHosts, name: str, version: str) -> None:
    same(list(hosts.versions(name, "db").values()), [version])


def points_before_updates(hosts: ImageHosts, name: str) -> list[dict[str, Any]]:
    return [it for it in hosts.view(f"point ls {name}") if (it["label"] or "").startswith("before-update")]


def ask_registry(hosts: ImageHosts, method: str, path: str, headers: dict[str, str], body: str | None = None) -> Any:
    """The headers of the reply."""
    with contextlib.closing(http.client.HTTPConnection(hosts.registry)) as connection:
        connection.request(method, f"/v2/{path}", body, headers)
        reply = connection.getresponse()
        assert reply.status < 300, reply.read()
        return reply.headers


def variant(hosts: ImageHosts, name: str, version: str, architecture: str = ARCHITECTURE, like: Image | None = None) -> Image:
    """`like`: it has the layers of that image, and another environment."""
    image = hosts.image(f"{hosts.registry}/{name}:{architecture}", version)
    layers = like.layers if like else image.layers
    return dataclasses.replace(image, layers=layers, architecture=architecture, settings={"Env": [f"VERSION={version}"]})


def publish_index(hosts: ImageHosts, name: str, *variants: Image) -> None:
    kind = f"{OCI}.manifest.v1+json"
    entries = []
    for image in variants:
        image.publish(hosts.folder / "h/registry/data")
        found = ask_registry(hosts, "HEAD", f"{name}/manifests/{image.architecture}", {"Accept": kind})
        entry = {"mediaType": kind, "digest": found["Docker-Content-Digest"], "size": int(found["Content-Length"])}
        entries.append({**entry, "platform": {"os": "linux", "architecture": image.architecture}})
    index = {"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": entries}
    ask_registry(hosts, "PUT", f"{name}/manifests/1", {"Content-Type": f"{OCI}.index.v1+json"}, json.dumps(index))


def check_point_has_the_data_from_before_the_newer_image(hosts: ImageHosts) -> None:
    # Each image migrates the data at its start.
    migrating = ["sh", "-c", "trap 'exit 0' TERM; cat /version >>/data/versions; cat /version; sleep 99999 & wait"]
    hosts.publish("ledger:1", "1")
    deploy(hosts, "ledger", command=migrating)
    runs(hosts, "ledger", "1")
    hosts.publish("ledger:1", "2")
    says(deploy(hosts, "ledger", "--dry-run", command=migrating), "a recovery point comes first")
    same(points_before_updates(hosts, "ledger"), [])

    says(deploy(hosts, "ledger", command=migrating), "a recovery point comes first")
    runs(hosts, "ledger", "2")
    hosts.run_in("ledger", "db", "sh", "-c", "echo later >>/data/versions")
    [point] = points_before_updates(hosts, "ledger")
    hosts.type(f"point restore {point['id']} --yes")
    # The restore has started a container, which adds its line.
    [restarted] = hosts.versions("ledger", "db").values()
    same(hosts.run_in("ledger", "db", "cat", "/data/versions").split(), ["1", restarted])


def check_no_point_and_the_key_in_the_file_skip_the_point(hosts: ImageHosts) -> None:
    hosts.publish("scratch:1", "1")
    deploy(hosts, "scratch")
    hosts.publish("scratch:1", "2")
    deploy(hosts, "scratch", "--no-point")
    runs(hosts, "scratch", "2")
    hosts.publish("scratch:1", "3")
    deploy(hosts, "scratch", **{"x-longshore": {"update": {"point": False}}})
    runs(hosts, "scratch", "3")
    same(points_before_updates(hosts, "scratch"), [])


def check_point_that_fails_is_a_warning(hosts: ImageHosts) -> None:
    failing = {"x-longshore": {"point": {"path": "/data", "tar": "exit 3"}}}
    hosts.publish("broken:1", "1")
    deploy(hosts, "broken", **failing)
    hosts.publish("broken:1", "2")
    says(deploy(hosts, "broken", **failing), "warning: there is no recovery point")
    runs(hosts, "broken", "2")


def check_service_without_data_gets_no_point(hosts: ImageHosts) -> None:
    db = service(image=hosts.publish("store:1", "1").name, volumes=["data:/data"])
    for version in ("1", "2"):
        hosts.up("shop", {"db": db, "web": service(image=hosts.publish("front:1", version).name)})
    same(list(hosts.versions("shop").values()), ["2"])
    same(points_before_updates(hosts, "shop"), [])


def check_tag_that_moved_for_another_platform_restarts_nothing(hosts: ImageHosts) -> None:
    own = variant(hosts, "multi", "1")
    publish_index(hosts, "multi", own, variant(hosts, "multi", "1", OTHER_ARCHITECTURE))
    deploy(hosts, "multi")
    before = hosts.containers()
    for version, keys in {"2": {}, "3": {"pull_policy": "always"}}.items():
        publish_index(hosts, "multi", own, variant(hosts, "multi", version, OTHER_ARCHITECTURE))
        deploy(hosts, "multi", **keys)
        same(hosts.containers(), before)
    same(points_before_updates(hosts, "multi"), [])


def check_update_waits_for_an_image_of_this_platform(hosts: ImageHosts) -> None:
    own = variant(hosts, "watched", "1")
    publish_index(hosts, "watched", own, variant(hosts, "watched", "1", OTHER_ARCHITECTURE))
    deploy(hosts, "watched")
    before = hosts.containers()
    publish_index(hosts, "watched", own, other := variant(hosts, "watched", "2", OTHER_ARCHITECTURE))
    hosts.type("update watched")
    same(hosts.containers(), before)

    publish_index(hosts, "watched", variant(hosts, "watched", "2"), other)
    hosts.type("update watched")
    runs(hosts, "watched", "2")
    same(len(points_before_updates(hosts, "watched")), 1)


def check_tag_that_moved_for_this_platform_is_deployed(hosts: ImageHosts) -> None:
    other = variant(hosts, "both", "1", OTHER_ARCHITECTURE)
    for version in ("1", "2"):
        publish_index(hosts, "both", own := variant(hosts, "both", version), other)
        deploy(hosts, "both")
        runs(hosts, "both", version)

    publish_index(hosts, "both", variant(hosts, "both", "3", like=own), other)
    deploy(hosts, "both")
    same(hosts.run_in("both", "db", "sh", "-c", "echo $VERSION"), "3\n")
    same(len(points_before_updates(hosts, "both")), 2)

    relabelled = variant(hosts, "both", "3", like=own)
    relabelled = dataclasses.replace(relabelled, settings={**relabelled.settings, "Labels": {"edition": "2"}})
    publish_index(hosts, "both", relabelled, other)
    deploy(hosts, "both")
    same(len(points_before_updates(hosts, "both")), 3)
