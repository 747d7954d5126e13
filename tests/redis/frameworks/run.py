"""Does the main job of a Python framework with the service `redis`: run.py FUNCTION"""

import sys
import uuid

import redis

URL, KEY = "redis://redis:6379/1", uuid.uuid4().hex


def flask_app(**config):
    from flask import Flask

    (app := Flask("test")).config.update(config)
    return app


def flask_session():
    from flask import session
    from flask_session import Session

    Session(app := flask_app(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(URL)))
    app.add_url_rule("/<word>", "first", lambda word: session.setdefault("first", word))
    client = app.test_client()
    assert [client.get(it).text for it in ("/a", "/b")] == ["a", "a"]


def flask_caching():
    from flask_caching import Cache

    cache = Cache(app := flask_app(CACHE_TYPE="RedisCache", CACHE_REDIS_URL=URL, CACHE_KEY_PREFIX=KEY))
    app.add_url_rule("/", "page", cache.cached()(lambda: uuid.uuid4().hex))
    first, second = (app.test_client().get("/").text for _ in "12")
    assert first == second and cache.clear() and app.test_client().get("/").text != first


def flask_limiter():
    from flask_limiter import Limiter

    for strategy in ("fixed-window", "sliding-window-counter"):
        (app := flask_app()).add_url_rule("/", "page", lambda: "")
        limiter = Limiter(lambda: KEY, app=app, default_limits=["2/day"], storage_uri=URL, strategy=strategy)
        assert [app.test_client().get("/").status_code for _ in "123"] == [200, 200, 429] and limiter.enabled


def django(backend="django.core.cache.backends.redis.RedisCache"):
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": URL, "KEY_PREFIX": KEY}})
    cache.set_many({"a": 1, "b": [2]}, 60)
    assert cache.incr("a") == 2 and not cache.add("b", 0) and cache.touch("b", 90)
    assert cache.get_many("abc") == {"a": 2, "b": [2]}
    return cache


def django_redis():
    with (cache := django("django_redis.cache.RedisCache")).lock("lock", timeout=60):
        assert cache.delete_pattern("?") == 2


def lock():
    first, second = (redis.from_url(URL).lock(KEY, timeout=60, blocking=False) for _ in "12")
    assert first.acquire() and not second.acquire() and first.extend(9) and first.reacquire()
    first.release()
    assert second.acquire()


def celery():
    from celery import Celery

    Celery(broker=URL).send_task("job", retry=False)


def rq():
    from rq import Queue

    Queue(connection=redis.from_url(URL)).enqueue("builtins.print")


def registry():
    """It logs no error if its cache fails, so this looks at the keys."""
    import hashlib
    import json
    import subprocess
    import urllib.request

    storage = {"inmemory": {}, "cache": {"blobdescriptor": "redis"}}
    with open("/tmp/registry.yaml", "w") as file:
        json.dump(
            {"version": "0.1", "storage": storage, "http": {"addr": "127.0.0.1:5000"}, "redis": {"addr": "redis:6379", "db": 1}},
            file,
        )
    server = subprocess.Popen(["docker-registry", "serve", file.name], stderr=subprocess.PIPE, text=True)
    try:
        next(line for line in server.stderr if "listening on" in line)
        blobs, digest = "http://127.0.0.1:5000/v2/app/blobs", f"sha256:{hashlib.sha256(KEY.encode()).hexdigest()}"
        place = urllib.request.urlopen(f"{blobs}/uploads/", b"").headers["Location"]
        urllib.request.urlopen(
            urllib.request.Request(f"{place}&digest={digest}", KEY.encode(), {"Content-Type": ""}, method="PUT")
        )
        assert urllib.request.urlopen(f"{blobs}/{digest}").read().decode() == KEY
    finally:
        server.kill()
    assert (client := redis.from_url(URL)).sismember("repository::app::blobs", digest) and client.hget(
        f"blobs::{digest}", "size"
    ) == b"32"


globals()[sys.argv[1]]()
