"""The Python application of the examples keeps its sessions and locks in the cache, from containers on three hosts."""

import hashlib
import json

from applications import copy_example
from checks import eventually, same


def check_notes_share_sessions_and_locks(hosts):
    for image in ("python", "postgres"):
        hosts.app_image(image)
    copy_example("notes", folder := hosts.files / "notes")
    hosts.type(f"up -f {folder}/compose.yaml -f {folder}/replicas.yaml")
    same(
        [[len(hosts.running(it, "notes", name)) for name in ("web", "worker", "redis")] for it in hosts.numbers], [[1, 1, 0]] * 3
    )

    def visit(number, path, *options):
        jar = [
            "--cookie",
            folder / "jar",
            "--cookie-jar",
            folder / "jar",
            "--resolve",
            f"notes.test:8000:{hosts.addresses[number - 1]}",
        ]
        return json.loads(hosts.run("curl", "-fsS", "--noproxy", "*", *jar, *options, f"http://notes.test:8000{path}").stdout)

    same([visit(it, "/visits")["visits"] for it in (1, 2, 3, 1)], [1, 2, 3, 4])
    hosts.lose(lost := hosts.home("notes") % 3 + 1)
    for number in set(hosts.numbers) - {lost}:
        visit(number, "/files", "-F", f"file=@{folder}/notes.env;filename={number}")
    expected = {str(it): hashlib.sha256((folder / "notes.env").read_bytes()).hexdigest() for it in hosts.alive()}
    eventually(lambda: visit(hosts.alive()[0], "/checksums") == expected)
    same(visit(hosts.alive()[1], "/visits")["visits"], 5)
