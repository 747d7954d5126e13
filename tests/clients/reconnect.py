"""Counts with a client of Redis Cluster, and with a plain one, while their host dies and returns. Arguments: host, port.

Prints a line once it counts, waits for the signal USR1 (the host is dead), prints a line once the cluster's client has gone
on, and waits for USR1 again (the host is back). Then it checks that every acknowledged increment counts."""

import signal
import sys

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

host, port = sys.argv[1], int(sys.argv[2])
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
options = {"username": "py", "password": "any", "retry": Retry(ConstantBackoff(0.05), 200)}
plain, cluster = redis.Redis(host, port, **options), redis.RedisCluster(host, port + 1, **options)
counts = {f"n{key}": 0 for key in range(32)}


def count(client):
    for key, before in counts.items():
        counts[key] = client.incr(key)
        assert counts[key] > before, (key, before, counts[key])


count(plain)
print("counting", flush=True)
while signal.sigtimedwait({signal.SIGUSR1}, 0) is None:
    count(cluster)
count(cluster)
print("gone on", flush=True)
signal.sigwait({signal.SIGUSR1})
count(plain)
