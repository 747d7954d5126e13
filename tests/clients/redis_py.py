"""Uses the cache as programs with redis-py do. Arguments: host, port, another host of the fleet."""

import sys
import threading
import time

import redis


def commands(client):
    """Every command for keys, with the replies that Redis gives."""
    client.flushdb()
    assert client.ping() and client.echo("hi") == b"hi"
    assert client.set("a", "1") is True and client.get("a") == b"1"
    assert client.set("a", "2", nx=True) is None and client.set("none", "2", xx=True) is None
    assert client.set("a", "2", get=True) == b"1" and client.getset("a", "3") == b"2"
    assert client.setnx("a", 5) is False and client.setnx("b", 5) is True
    assert client.incr("b") == 6 and client.incrby("b", 4) == 10 and client.decr("b") == 9 and client.decrby("b", 9) == 0
    assert client.append("text", "ab") == 2 and client.append("text", "cd") == 4 and client.strlen("text") == 4
    assert client.mset({"m1": "x", "m2": "y", "m3": "z"}) is True
    assert client.mget("m1", "none", "m3") == [b"x", None, b"z"]
    assert client.exists("m1", "m2", "m1", "none") == 3 and client.touch("m1") == 1
    assert client.type("m1") == b"string" and client.type("none") == b"none"
    assert client.delete("m1", "none") == 1 and client.unlink("m2", "m3") == 2
    assert client.getdel("text") == b"abcd" and client.get("text") is None
    assert client.ttl("a") == -1 and client.ttl("none") == -2
    assert client.expire("a", 100) is True and 98 <= client.ttl("a") <= 100
    assert client.expire("a", 50, gt=True) is False and client.expire("a", 50, lt=True) is True
    assert client.pexpire("a", 60_000) is True and 55_000 < client.pttl("a") <= 60_000
    assert client.persist("a") is True and client.persist("a") is False and client.ttl("a") == -1
    assert client.expireat("a", int(time.time()) + 100) is True and 95 <= client.ttl("a") <= 101
    assert client.getex("a", persist=True) == b"3" and client.ttl("a") == -1
    assert client.setex("short", 100, "v") is True and client.psetex("shorter", 30, "v") is True
    time.sleep(0.05)
    assert client.get("shorter") is None and client.expire("short", -1) is True and client.exists("short") == 0
    binary = bytes(range(256)) * 100
    assert client.set(b"\x00\xff\r\n", binary) is True and client.get(b"\x00\xff\r\n") == binary
    for wrong, words in [
        (lambda: client.incr("c" if client.set("c", "x") else ""), "not an integer"),
        (lambda: client.execute_command("LPUSH", "l", "1"), "unknown command 'LPUSH'"),
        (lambda: client.execute_command("GET"), "wrong number of arguments"),
        (lambda: client.set("big", "x" * 2_000_000), "at most 1044480 bytes"),
    ]:
        try:
            wrong()
        except redis.ResponseError as error:
            assert words in str(error), error
        else:
            raise AssertionError(words)


def listings(client):
    """Finds every key by SCAN, also in small pages."""
    client.flushdb()
    names = {f"user:{n}".encode() for n in range(500)} | {b"other"}
    with client.pipeline(transaction=False) as pipe:
        for name in names:
            pipe.set(name, name)
        assert pipe.execute() == [True] * len(names)
    assert set(client.scan_iter()) == names and set(client.scan_iter(count=7)) == names
    assert set(client.scan_iter(match="user:1?")) == {f"user:{n}".encode() for n in range(10, 20)}
    assert set(client.keys("oth*")) == {b"other"} and client.dbsize() == len(names)
    assert list(client.scan_iter(_type="hash")) == []
    client.flushdb()
    assert client.dbsize() == 0


def pipelines(client):
    """Replies come in the order of the commands, and a read sees the writes before it."""
    with client.pipeline(transaction=False) as pipe:
        for n in range(1000):
            pipe.set(f"p{n % 10}", n)
            pipe.get(f"p{n % 10}")
            pipe.incr("count")
        replies = pipe.execute()
    expected = [reply for n in range(1000) for reply in (True, str(n).encode(), n + 1)]
    assert replies == expected, [pair for pair in zip(replies, expected) if pair[0] != pair[1]][:5]


def threads(client):
    """A pool of connections, as in a web server: every increment counts once."""
    client.delete("hits")
    def hit():
        for _ in range(100):
            client.incr("hits")
    all = [threading.Thread(target=hit) for _ in range(10)]
    for one in all:
        one.start()
    for one in all:
        one.join()
    assert client.get("hits") == b"1000"


def other_host(client, other):
    """Another host has the same keys. A strong read there sees the last write at once."""
    reader = other.connection_pool.make_connection()
    reader.connect()
    reader.send_command("LONGSHORE", "READ", "strong")
    assert reader.read_response() == b"OK"
    for n in range(100):
        client.set("shared", n)
        reader.send_command("GET", "shared")
        assert reader.read_response() == str(n).encode()
    reader.disconnect()


def moved_session(client, other):
    """A session goes on at another host with what it has seen there."""
    reader = other.connection_pool.make_connection()
    reader.connect()
    for n in range(100):
        client.set(f"moved:{n}", n)
        token = client.execute_command("LONGSHORE", "TOKEN")
        reader.send_command("LONGSHORE", "TOKEN", token) if n % 2 else reader.send_command("CLIENT", "SETNAME", b"ls1." + token)
        assert reader.read_response() == b"OK"
        reader.send_command("GET", f"moved:{n}")
        assert reader.read_response() == str(n).encode(), n
    reader.disconnect()


def client_of_three_nodes(host, port):
    """The map lacks a node while that has been silent for half a second, as on a busy machine."""
    deadline = time.monotonic() + 60
    while True:
        client = redis.RedisCluster(host=host, port=port, username="shop", password="any")
        if len(client.get_primaries()) == 3:
            return client
        assert time.monotonic() < deadline, client.get_nodes()
        client.close()
        time.sleep(0.2)


def cluster(host, port):
    """The same keys, through a client that sends each to the leader of its group."""
    client = client_of_three_nodes(host, port)
    client.flushdb()
    names = {f"c{n}".encode() for n in range(100)}
    assert all(client.set(name, name) for name in names) and sorted(client.scan_iter()) == sorted(names)
    assert client.dbsize(target_nodes="primaries") == len(names)
    assert client.mget_nonatomic("c1", "none", "c3") == [b"c1", None, b"c3"]
    with client.pipeline() as pipe:
        for name in names:
            pipe.get(name)
        assert set(pipe.execute()) == names
    client.close()


def waits(client, other):
    """After WAIT, every host shows a write."""
    with client.client() as one:
        for n in range(50):
            assert one.set("waited", n) and one.wait(2, 5000) == 2 and other.get("waited") == str(n).encode()
        assert one.waitaof(1, 1, 5000) == [1, 1] and one.wait(3, 5000) == 2


host, port, other = sys.argv[1], int(sys.argv[2]), sys.argv[3]
for protocol in (2, 3):
    # After its default timeout of 5 s, the client sends a whole pipeline again, which then counts twice.
    client = redis.Redis(host, port, protocol=protocol, client_name="test", username="shop", password="any", socket_timeout=60)
    for check in (commands, listings, pipelines, threads):
        check(client)
    other_host(client, redis.Redis(other, port, protocol=protocol, username="shop", password="any"))
    moved_session(client, redis.Redis(other, port, protocol=protocol, username="shop", password="any"))
    waits(client, redis.Redis(other, port, protocol=protocol, username="shop", password="any"))
    assert client.client_getname() in ("test", b"test") and client.info()["redis_version"].startswith("7.2.")
    client.close()
cluster(host, port + 1)
print("redis-py", redis.__version__)
