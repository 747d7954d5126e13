"""Copies whose links go through real proxies."""

from copies import Pair, until
from load import Load
from proxies import NODES, Proxies


def check_proxies_can_be_killed_and_replaced(scene):
    folder = scene.folder()
    with Proxies(scene.longshore, folder) as proxies, Pair(scene.longshore, folder, "automatic", links=proxies.links) as pair:
        with Load(pair.home.files, scene.seed) as load:
            for node in NODES:
                replaced = proxies.processes[node]
                proxies.start(node)
                until("the old proxy to end", lambda old=replaced: old.poll() is not None)
                load.until_progress()
                pair.until_in_sync()

                proxies.kill(node)
                proxies.start(node)
                load.until_progress()
                pair.until_in_sync()
        pair.until_in_sync()
        pair.fail_over()
        load.verify(pair.home.files)
    return f"longest wait {load.longest_s():.2f} s"


def check_round_trip_of_80_ms_loses_nothing(scene):
    folder = scene.folder()
    with Proxies(scene.longshore, folder, 0.08) as proxies, Pair(scene.longshore, folder, links=proxies.links) as pair:
        with Load(pair.home.files, scene.seed) as load:
            until("many syncs", lambda: load.syncs() > 50)
        pair.until_in_sync()
        pair.fail_over()
        load.verify(pair.home.files)
    return f"longest wait {load.longest_s():.2f} s"
