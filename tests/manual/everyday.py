"""The everyday work with projects: rollbacks, jobs, images, scaling, the cache in place of Redis, and `what-if`."""

import math
import os
import signal

import pages
import shop

from checks import says

HOSTS = 3
DAILY = "docs/guides/daily.md"
IMAGES = "docs/guides/images.md"
SCALING = "docs/guides/scaling.md"
FORECASTS = "docs/guides/advanced/forecasts.md"
REDIS = "docs/guides/redis.md"
WHAT_IF = "docs/guides/what-if.md"
SNAPSHOTS = "docs/guides/advanced/snapshots.md#save-a-snapshot"
DOCTOR = "docs/guides/advanced/validation.md#doctor"
PAGES = [DAILY, IMAGES, SCALING, FORECASTS, REDIS, WHAT_IF, SNAPSHOTS, DOCTOR]
ALL_HOSTS = ["ash", "birch", "cedar"]
WITH_DATA = "services: {web: {image: 'nginx:1', restart: always, volumes: ['data:/data']}}\nvolumes: {data: {}}\n"
WITHOUT_DATA = "services: {web: {image: 'nginx:1', restart: always}}\n"
DAY_S = 86400


def begin_anew(reader, compose_file):
    reader.enter("longshore down --forget-data")
    reader.write("compose.yaml", compose_file)


def set_up(reader):
    reader.machines.publish("nginx", "redis")
    reader.form_fleet()
    reader.alike = ALL_HOSTS


def check_daily_work(reader):
    def forward_a_request():
        process = reader.start("exec longshore forward web 8000:80")
        printed = reader.read(process, "Ctrl-C\n")
        says(reader.enter("curl -sI http://127.0.0.1:8000"), "200 OK")
        os.kill(process.pid, signal.SIGINT)
        process.communicate()
        return printed

    reader.write("compose.yaml", pages.block(DAILY, "yaml"))
    reader.enter("longshore up")
    for section in ("look-at-the-containers", "roll-back", "restart-stop-and-start", "deploy-newer-images"):
        reader.follow(f"{DAILY}#{section}")
    reader.follow(f"{DAILY}#reach-a-private-service", instead={"forward": forward_a_request})
    reader.write("compose.yaml", pages.block(DAILY, "yaml", "jobs:"))
    job_has_ended = {"longshore jobs": lambda: reader.until("longshore jobs | grep -w user", "exited")}
    reader.follow(f"{DAILY}#migrations-and-jobs", before=job_has_ended)


def check_scaling(reader):
    begin_anew(reader, pages.block(SCALING, "yaml"))
    reader.follow(f"{SCALING}#by-hand")
    is_measured = {
        "scale explain": lambda: reader.until("longshore scale explain shop-web", "the load must be known", limit_s=150)
    }
    reader.follow(f"{SCALING}#by-load", before=is_measured)


def check_replay_of_a_load(reader):
    times = range(1_800_000_000, 1_800_000_000 + 7 * DAY_S, 300)
    reader.write("load.csv", "".join(f"{time},{round(700 + 500 * math.sin(math.tau * time / DAY_S))}\n" for time in times))
    reader.follow(FORECASTS)


def check_images(reader):
    begin_anew(reader, pages.block(IMAGES, "yaml"))
    reader.write("Dockerfile", "FROM nginx:1\nCOPY compose.yaml /\n")
    hooks = {
        "image ls": lambda: reader.until("longshore image ls | grep shop-web", "ash, birch, cedar"),
        "image push": lambda: reader.enter("docker run --name dev nginx:1 touch /dev.txt && docker commit dev shop:dev"),
    }
    reader.follow(IMAGES, before=hooks)


def check_cache_in_place_of_redis(reader):
    begin_anew(reader, pages.block(REDIS, "yaml"))
    reader.follow(REDIS)
    says(
        reader.enter("longshore exec web redis-cli -h redis LPUSH jobs 1"), "does not have lists; use a Redis container for that"
    )
    reader.until("longshore health", "shop/redis was sent")
    begin_anew(reader, WITH_DATA)
    reader.enter("longshore cache ns rm shop.redis --delete-keys")


def check_what_if(reader):
    reader.alike = ["ash", "birch"]
    reader.write("../wiki/compose.yaml", WITH_DATA + "x-longshore: {backup: false}\n")
    reader.write("../site/compose.yaml", WITHOUT_DATA)
    for project in ("shop", "wiki", "site"):
        reader.enter(f"cd ../{project} && longshore up --on cedar")
    shop.until_backed_up(reader)
    reader.enter("longshore project set shop --points every=15m --failover auto --max-loss 20m")
    reader.until("longshore ls", "moves, loses")
    reader.follow(WHAT_IF, codes={"what-if dies": 1})


def check_doctor_and_snapshot(reader):
    reader.enter("longshore down wiki --forget-data")
    reader.follow(DOCTOR)
    reader.write("passphrase", "correct horse battery staple\n")
    reader.follow(SNAPSHOTS, left_out=["/backup/"])
