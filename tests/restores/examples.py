"""Each application of docs/examples moves ten times while clients write through all hosts. No acknowledged write is lost."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

from applications import APPLICATIONS, copy_example, when_it_answers
from checks import eventually, same
from hosts import SCRIPTS
from sites import RequestError

MOVES = 10
WRITE_PAUSE_S = 0.2


@contextlib.contextmanager
def clients(hosts, site):
    enough = threading.Event()

    def keep_writing(address):
        while not enough.wait(WRITE_PAUSE_S):
            with contextlib.suppress(RequestError):
                site.write_row(address)

    with ThreadPoolExecutor(len(hosts.addresses)) as pool:
        writers = [pool.submit(keep_writing, address) for address in hosts.addresses]
        try:
            yield
        finally:
            enough.set()
        for writer in writers:
            writer.result()


def until_more_rows(site):
    before = len(site.rows)
    eventually(lambda: len(site.rows) > before + 3)


def verify(site):
    found = site.get_rows()
    lost = set(site.rows) - set(found)
    assert not lost, f"{len(lost)} of {len(site.rows)} acknowledged rows are lost"
    # A request that has failed may have written its row.
    site.rows = found
    site.verify()


def deploy(hosts, application):
    hosts.run(SCRIPTS / "app-images", "push", hosts.registry, *application.images)
    for number in hosts.numbers if application.network else ():
        hosts.docker(number, "network", "create", application.network)
    for project in application.projects:
        copy_example(project, hosts.files / project)
        hosts.command("up", cwd=hosts.files / project)


def move_around(hosts, name):
    application = APPLICATIONS[name]
    site = application.site(hosts.addresses[0], application.port)
    deploy(hosts, application)
    when_it_answers(site.set_up)

    for _ in range(MOVES):
        target = hosts.home(name) % len(hosts.numbers) + 1
        site.write()
        with clients(hosts, site):
            until_more_rows(site)
            hosts.type(f"project move {name} --to p{target}")
            until_more_rows(site)
        when_it_answers(lambda: verify(site))
        same({hosts.home(project) for project in application.projects}, {target})

    for project in reversed(application.projects):
        hosts.type(f"down {project}")
    return f"{len(site.rows)} rows and {len(site.files)} files after {MOVES} moves"


def check_php(hosts):
    return move_around(hosts, "php")


def check_notes(hosts):
    return move_around(hosts, "notes")


def check_wordpress(hosts):
    return move_around(hosts, "wordpress")
