"""One project with PostgreSQL gets the line, goes through the usual work, and loses the line again."""

import os
import random
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from checks import eventually, same, says
from compose_project import MIRRORED_BY_COMMAND, Project, project_on
from exec_clients import Client, Uploads
from hosts import terminate

HOSTS = 3
STARTS_MAX = 20
REMOVAL_PAUSE_MAX_S = 0.05


def set_up(hosts):
    hosts.shop = Project(hosts, "shop", "postgres")
    hosts.shop.settings = {}
    hosts.shop.up(on=1)


def mirrored_shop(hosts):
    shop = hosts.shop
    hosts.heal()
    if not shop.settings:
        shop.settings = dict(MIRRORED_BY_COMMAND)
        shop.up()
    shop.until_mirrored()
    return shop


def require_data_in_the_image(hosts, shop):
    home = shop.home()
    for container in shop.containers():
        process = hosts.ask_engine(home, f"/containers/{container}/json")
        for mount in process["Mounts"]:
            device = os.stat(f"/proc/{process['State']['Pid']}/root{mount['Destination']}").st_dev
            assert device in {os.stat(path).st_dev for path in hosts.mounts_of_images()}, f"{mount} is in no image"


def check_project_without_the_line_starts_no_mirror_process(hosts):
    hosts.shop.write_some()
    hosts.shop.type("backup")
    same(hosts.shop.mirror_view()["state"], "off")
    same([hosts.keepers(number) + hosts.copies_on(number) for number in hosts.numbers], [[]] * len(hosts.numbers))


def check_line_is_added_to_a_running_project(hosts):
    shop = hosts.shop
    shop.settings = dict(MIRRORED_BY_COMMAND)
    with shop.losing_nothing():
        began = time.monotonic()
        says(shop.up(), "experimental")
        shop.until_mirrored()
        took_s = time.monotonic() - began
    require_data_in_the_image(hosts, shop)
    return f"mirrored {took_s:.1f} s after `up` began; no write for {shop.longest_gap_s(began):.1f} s"


def check_second_up_changes_nothing(hosts):
    shop = mirrored_shop(hosts)
    containers = shop.containers()
    shop.up()
    same(shop.containers(), containers)


def check_volume_is_added(hosts):
    shop = mirrored_shop(hosts)
    shop.services["app"]["volumes"].append("invoices:/invoices")
    with shop.losing_nothing():
        shop.up()
    shop.clients.append(Client(shop, "invoices", Uploads("app", "/invoices")))
    with shop.losing_nothing():
        shop.until_mirrored()
    require_data_in_the_image(hosts, shop)
    same(len(hosts.mounts_of_images()), 1)


def check_folder_does_not_leave_the_image_for_its_old_place(hosts):
    shop = mirrored_shop(hosts)
    containers = shop.containers()
    says(shop.type("up --in-place", on=shop.home(), code=1), "mirror")
    same(shop.containers(), containers)


def check_image_is_updated(hosts):
    shop = mirrored_shop(hosts)
    shop.services["app"]["image"] = hosts.publish("shell:2", "2").name
    with shop.losing_nothing():
        shop.up()
    same(hosts.versions("shop", "app"), {shop.home(): "2"})
    shop.until_mirrored()
    require_data_in_the_image(hosts, shop)


def check_backup_is_restored_and_that_is_undone(hosts):
    shop = mirrored_shop(hosts)
    with shop.writing():
        shop.type("backup")
    point = shop.view("backup")["id"]
    backed_up = time.monotonic()
    shop.write_some()
    later = shop.writes(since=backed_up)

    shop.type(f"restore {point} --yes")
    shop.require_loss_of(later)
    shop.until_mirrored()
    require_data_in_the_image(hosts, shop)

    shop.type("project undo --yes")
    shop.remember(later)
    with shop.losing_nothing():
        shop.until_mirrored()
    require_data_in_the_image(hosts, shop)


def check_project_moves_to_its_mirror_and_to_a_third_host(hosts):
    shop = mirrored_shop(hosts)
    for is_to_mirror in (True, False):
        [third] = set(hosts.numbers) - {shop.home(), shop.mirror()}
        target = shop.mirror() if is_to_mirror else third
        with shop.losing_nothing():
            shop.type(f"project move --to p{target}")
            shop.until_mirrored()
        same(shop.running_on(), {target})
        require_data_in_the_image(hosts, shop)
    hosts.sync_disks()


def check_project_is_stopped_and_started(hosts):
    shop = mirrored_shop(hosts)
    with shop.losing_nothing():
        shop.type("stop")
        same(shop.running_on(), set())
        shop.type("start")
    shop.until_mirrored()


def volumes_on(hosts, number):
    return hosts.ask_engine(number, "/volumes")["Volumes"]


def remove_unused_volumes(hosts, number):
    """Returns how many of them were mirrored. `docker volume prune` would skip those, since they have options."""
    mirrored = 0
    for volume in volumes_on(hosts, number):
        # A start of `docker` would take longer than the moment that a check must hit.
        with socket.socket(socket.AF_UNIX) as stream:
            stream.connect(str(hosts.host_folder(number) / "docker.sock"))
            stream.sendall(f"DELETE /volumes/{volume['Name']} HTTP/1.0\r\n\r\n".encode())
            is_removed = stream.makefile().readline().split()[1] == "204"
        mirrored += is_removed and bool(volume["Options"])
    return mirrored


def check_volumes_are_removed_while_it_is_down(hosts):
    shop = mirrored_shop(hosts)
    home = shop.home()
    with shop.losing_nothing():
        shop.type("down")
        assert remove_unused_volumes(hosts, home) > 0
        shop.up()
    shop.until_mirrored()
    require_data_in_the_image(hosts, shop)


def remove_volumes_until_a_stand_in_appears(hosts, number, starting):
    """Returns whether the engine has made a plain volume in place of a mirrored one."""
    while not starting.done():
        if any(not volume["Options"] for volume in volumes_on(hosts, number)):
            return True
        remove_unused_volumes(hosts, number)
        time.sleep(random.uniform(0, REMOVAL_PAUSE_MAX_S))
    return False


def check_volumes_are_removed_while_it_starts(hosts):
    shop = mirrored_shop(hosts)
    home = shop.home()
    with shop.losing_nothing(), ThreadPoolExecutor(1) as pool:
        for _ in range(STARTS_MAX):
            shop.type("down")
            remove_unused_volumes(hosts, home)
            starting = pool.submit(shop.up)
            has_hit = remove_volumes_until_a_stand_in_appears(hosts, home, starting)
            starting.result()
            if has_hit:
                break
    assert has_hit, "no removal has come between the volume's creation and the container's"
    shop.until_mirrored()
    require_data_in_the_image(hosts, shop)


def check_restarts_of_nodes_and_proxies_restart_no_container(hosts):
    shop = mirrored_shop(hosts)
    containers = shop.containers()
    began = time.monotonic()
    with shop.losing_nothing():
        for number in (shop.home(), shop.mirror()):
            for end in (signal.SIGTERM, signal.SIGKILL):
                hosts.nodes[number].send_signal(end)
                hosts.nodes[number].wait()
                shop.until_written()
                hosts.start_node(number, "run")
                eventually(lambda number=number: hosts.is_listening(number))
                hosts.until_all_are_alive()

            [proxy] = hosts.proxies(number)
            os.kill(proxy, signal.SIGKILL)
            eventually(lambda number=number, proxy=proxy: set(hosts.proxies(number)) - {proxy})
            shop.until_written()
            shop.until_mirrored()
    same(shop.containers(), containers)
    return f"the longest write took {shop.longest_write_s(began):.1f} s"


def check_docker_restarts(hosts):
    shop = mirrored_shop(hosts)
    home = shop.home()
    with shop.losing_nothing():
        hosts.stop_engine(home)
        hosts.start_engine(home)
    shop.until_mirrored()
    require_data_in_the_image(hosts, shop)


def check_containers_return_after_a_kill_of_the_keeper(hosts):
    shop = mirrored_shop(hosts)
    began = time.monotonic()
    for number in (shop.home(), shop.mirror()):
        with shop.losing_nothing():
            keepers = hosts.keepers(number)
            for keeper in keepers:
                os.kill(keeper, signal.SIGKILL)
            eventually(lambda number=number, keepers=keepers: set(hosts.keepers(number)) - set(keepers))
        shop.until_mirrored()
    require_data_in_the_image(hosts, shop)
    return f"no write for {shop.longest_gap_s(began):.1f} s"


def check_home_reboots_without_a_quorum(hosts):
    shop = mirrored_shop(hosts)
    home = shop.home()
    hosts.sync_disks()
    with shop.writing():
        hosts.lose_together(*(set(hosts.numbers) - {home}))
        shop.until_written()
        for end in (hosts.shut_down, hosts.lose):
            end(home)
            hosts.bring_back(home)
            shop.until_written()
    shop.require_all_writes()
    hosts.heal()
    shop.until_mirrored()


def check_failover_still_has_all_volumes(hosts):
    shop = mirrored_shop(hosts)
    with shop.losing_nothing():
        hosts.lose(shop.home())
        shop.fail_over()
    hosts.heal()
    shop.until_mirrored()
    shop.until_old_homes_have_reported()
    same(shop.set_aside(), [])


def check_line_is_removed(hosts):
    shop = mirrored_shop(hosts)
    home, mirror = shop.home(), shop.mirror()
    shop.settings = {}
    with shop.losing_nothing():
        shop.up()
        shop.until("off")
        hosts.until_idle("shop")
    eventually(lambda: all(copy.status()["role"] == "home" for copy in hosts.copies_on(mirror)))

    # Only retained generations are in images, so the project does not need their processes.
    containers = shop.containers()
    with shop.losing_nothing():
        terminate(hosts.keepers(home), "a keeper")
    same(shop.containers(), containers)


def check_down_with_volumes_deletes_all_copies(hosts):
    shop = mirrored_shop(hosts)
    shop.type("down --volumes --yes")
    eventually(lambda: not any(hosts.copies_on(number) + hosts.keepers(number) for number in hosts.numbers))
    same(hosts.mounts_of_images(), [])
    same([hosts.docker(number, "volume", "ls", "--quiet") for number in hosts.numbers], [""] * len(hosts.numbers))


def check_deployer_without_access_to_hosts_can_mirror(hosts):
    token = hosts.files / "token"
    hosts.type("access user add ci --role deployer --project wiki")
    hosts.type(f"access token create ci --out {token}")
    with project_on(hosts, "wiki") as wiki:

        def type_as_deployer(line, code=0):
            ended = hosts.run("env", f"LONGSHORE_TOKEN_FILE={token}", *wiki.command(line), code=code)
            return ended.stderr if code else ended.stdout

        wiki.services["app"]["volumes"] = ["uploads:/uploads", "/thumbnails"]
        wiki.write_file()
        says(type_as_deployer("up", code=3), "does not have the permission restore")
        hosts.type("access role set restorer --permission restore")
        hosts.type("access user grant ci --role restorer --project wiki")
        type_as_deployer("up")
        wiki.write_some()
        wiki.until_mirrored()
        wiki.services["app"]["environment"] = {"VERSION": "2"}
        wiki.write_file()
        with wiki.losing_nothing():
            type_as_deployer("up")
        same(type_as_deployer("exec app cat /version"), "1\n")
        require_data_in_the_image(hosts, wiki)


def return_to_compose(hosts, project):
    says(project.type("hand-back --yes", on=1), "docker compose up -d")
    project.type("down --volumes --yes", on=1)
    eventually(lambda: not any(map(hosts.copies_on, hosts.numbers)))
    compose = ["env", f"DOCKER_HOST={hosts.engines[0]}", os.environ["LONGSHORE_TEST_COMPOSE"]]
    hosts.run(*compose, "up", "--detach", cwd=project.folder)
    project.require_all_writes()
    hosts.run(*compose, "down", "--volumes", cwd=project.folder)


def check_data_returns_to_compose_after_down_and_a_removal_of_volumes(hosts):
    diary = Project(hosts, "diary")
    diary.services["app"]["volumes"].append("pages:/pages")
    diary.clients.append(Client(diary, "pages", Uploads("app", "/pages")))
    diary.start(on=1)
    diary.type("down")
    assert remove_unused_volumes(hosts, 1) > 0
    return_to_compose(hosts, diary)


def check_data_returns_to_compose_after_a_failover(hosts):
    blog = Project(hosts, "blog", "postgres")
    blog.start(on=1)
    with blog.losing_nothing():
        hosts.lose(1)
        blog.fail_over()
    hosts.heal()
    blog.until_mirrored()
    return_to_compose(hosts, blog)
