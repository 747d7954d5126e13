"""Runs in a container until the key `stop` exists. It takes a lock, and counts in two ways: atomically, and under that lock."""

import json
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

client = redis.Redis("redis", retry=Retry(NoBackoff(), 0), socket_timeout=30)
lock = client.lock("lock", blocking=False, thread_local=False)
sums, turns, unknown, longest = [], [], 0, 0


def call(action):
    """None if the connection ends: its own node was killed. Any error of the cache ends the program."""
    global longest
    began = time.monotonic()
    try:
        return action()
    except redis.ConnectionError:
        return None
    finally:
        longest = max(longest, time.monotonic() - began)


def surely(action):
    while (result := call(action)) is None:
        pass
    return result


while not surely(lambda: client.exists("stop")):
    if total := call(lambda: client.incr("counter")):
        sums.append(total)
    else:
        unknown += 1
    token = str(time.monotonic_ns()).encode()
    if surely(lambda token=token: lock.acquire(token=token) or client.get("lock") == token):
        # All containers share the kernel's clock.
        taken, value = time.monotonic(), surely(lambda: int(client.get("guarded") or 0))
        surely(lambda value=value: client.set("guarded", value + 1))
        turns.append((taken, time.monotonic()))
        surely(lambda token=token: lock.lua_release(["lock"], [token]))
    time.sleep(0.005)
print(json.dumps({"sums": sums, "turns": turns, "unknown": unknown, "longest": longest}))
