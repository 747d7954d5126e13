"""Random commands get the replies that Valkey gives. LONGSHORE_JUDGED_COMMANDS sets their number.

Not compared: the order of a collection, what is left of a life below an hour, and the words that Valkey has dropped from
the errors of Redis 7.2.
"""

import os
import random
import re

from resp import Client, is_error

from checks import eventually

SUBNET = 73
COUNT = int(os.environ.get("LONGSHORE_JUDGED_COMMANDS", 30_000))
EDGES = ["0", "-1", "9223372036854775807", "-9223372036854775808", "9223372036854775808", "1.5", "01", "+1", " 1", "", "x"]
# A letter in a template stands for one of these. Lives are whole hours, so that no key expires during a run.
WORDS = {
    "k": ["a", "b", "c", "d", "e", "{a}\0\xff\r\n", ""],
    "f": [*"fgh", "1", "-7", "", *(f"field:{it}" * (it % 4 + 1) for it in range(60))],
    "v": ["v", "7", "-3", "0.1", "1e3", "\0\xff\r\n", "long" * 30, *EDGES],
    "i": [*map(str, range(-4, 9)), *EDGES],
    "o": [*map(str, range(-1, 30)), "x", "9223372036854775807"],
    "r": ["0.1", "-0.25", "3", "1e10", "5.0e-3", "1e-18", ".5", "7.", "123456789.123456789", "1e5000", "inf", "nan", "1 ", "x"],
    "s": ["36000", "72000", "630720000", "0", "-5", "x", "9223372036854775807"],
    "m": ["36000000", "72000000", "0", "-5", "x", "9223372036854775807"],
    "t": ["4102444800", "4102448400", "1", "0", "-9223372036854775808", "x"],
    "u": ["4102444800123", "4102448400999", "1", "-9223372036854775808"],
    "c": ["NX", "XX", "GT", "LT", "xx", "lt", "AB"],
    "w": ["NX", "XX", "GET", "get", "KEEPTTL", "AB"],
    "d": ["0", "1", "0", "1", "15", "16", "-1", "x"],
    "p": ["*", "?", "[a-c]", "[^a]*", "\\a", "*:1*", "f*"],
}
ANYWHERE = """GET k|SET k v|SET k v w|SET k v w w|SET k v EX s|SET k v w PX m|SET k v EXAT t w|SET k v PXAT u|SET k v EX s EX s|
SET k v EX s PX m|SETEX k s v|PSETEX k m v|SETNX k v|GETSET k v|GETDEL k|GETEX k|GETEX k PERSIST|GETEX k EXAT 1|GETEX k EX 36000|
GETEX k w|MGET k k k|MSET k v k v|DEL k k|UNLINK k|EXISTS k k k|TOUCH k k|TYPE k|INCR k|DECR k|INCRBY k i|DECRBY k i|APPEND k v|
STRLEN k|EXPIRE k s|EXPIRE k s NX|PEXPIRE k m XX|PEXPIRE k -1 c|EXPIRE k 0 c c|EXPIREAT k t|PEXPIREAT k u|TTL k|PTTL k|PERSIST k|
PING|PING v|PING v v|ECHO v|DBSIZE"""
WHOLE = """EXPIREAT k t c|PEXPIREAT k u c c|GETEX k PX m|GETEX k EXAT t|EXPIRETIME k|PEXPIRETIME k|RENAME k k|RENAMENX k k|
COPY k k|COPY k k DB d REPLACE|MOVE k d|SELECT d|SWAPDB d d|MSETNX k v k v|INCRBYFLOAT k r|GETRANGE k i i|SUBSTR k i i|
SETRANGE k o v|KEYS p|
SCAN 0 COUNT 9999 MATCH p|SCAN 0 COUNT 9999 TYPE hash|HSET k f v|HSET k f v f v f v|HMSET k f v|HSETNX k f v|HGET k f|HMGET k f f|
HDEL k f f|HLEN k|HSTRLEN k f|HEXISTS k f|HKEYS k|HVALS k|HGETALL k|HINCRBY k 1 i|HINCRBY k f i|HINCRBYFLOAT k 1 r|
HRANDFIELD k 999|HRANDFIELD k 0 WITHVALUES|HSCAN k 0 COUNT 9999 MATCH p|SADD k f|SADD k f f f f|SREM k f f|SCARD k|SISMEMBER k f|
SMISMEMBER k f f|SMEMBERS k|SMOVE k k f|SPOP k 999|SPOP k 0|SPOP k -1|SRANDMEMBER k 999|SINTER k k|SUNION k k k|SDIFF k k|
SINTERSTORE k k k|SUNIONSTORE k k k|SDIFFSTORE k k k|SINTERCARD 2 k k|SINTERCARD i k k LIMIT i|SSCAN k 0 COUNT 9999|DEL k k k"""
LARGE = "|HSET k" + " f v" * 60 + "|SADD k" + " f" * 60
UNORDERED = {"KEYS", "HKEYS", "HVALS", "HRANDFIELD", "SMEMBERS", "SPOP", "SRANDMEMBER", "SINTER", "SUNION", "SDIFF"}
# With fewer words, their replies would be random.
UNCUT = {"SPOP", "SRANDMEMBER", "HRANDFIELD", "SCAN", "HSCAN", "SSCAN"}
CALLERS = [f"{first}return redis.{it}(unpack(ARGV))" for it in ("call", "pcall") for first in ("", "redis.setresp(3) ")]
SCRIPTS = [
    "return {cjson.encode(ARGV), cjson.encode({n = tonumber(ARGV[1])}), cjson.decode(cjson.encode({a = ARGV})).a}",
    "return {cmsgpack.pack(ARGV, #ARGV[1] * -1000, #ARGV[2] / 3), cmsgpack.unpack(cmsgpack.pack(ARGV, 7))}",
    "local n = #ARGV[1] return {bit.tohex(bit.rol(-n, n)), bit.bxor(n, 77), bit.rshift(-n, 3), redis.sha1hex(ARGV[2])}",
    "return {redis.call('ECHO', #ARGV[1] / 7), #ARGV[2] / 3, true, false, {ok = 'fine'}, {double = 1.5}, nil, 1}",
    "redis.call('SET', 'a', ARGV[1]) return redis.call('INCRBY', 'a', ARGV[2])",
]


def comparable(command, reply):
    name = command[3] if command[0] == "EVAL" and command[1] in CALLERS else command[0]
    if is_error(reply):
        return re.sub(r"Redis | Please use EVAL\.|\b[0-9a-f]{40}, ", "", reply)
    if name.endswith(("TTL", "EXPIRETIME")) and isinstance(reply, int) and reply > 0:
        return Moment(reply / (1000 if name[0] == "P" else 1))
    if not isinstance(reply, list):
        return reply
    cursor, items = reply if name.endswith("SCAN") else (None, reply)
    if name in ("HGETALL", "HSCAN"):
        return cursor, sorted(zip(items[::2], items[1::2], strict=True))
    return (cursor, sorted(items)) if name in UNORDERED or cursor else reply


class Moment(float):
    """The two servers run a command at different times."""

    def __eq__(self, other):
        return isinstance(other, Moment) and abs(self - other) < 60


def command_of(dice, templates):
    words = [dice.choice(WORDS.get(it, [it])) for it in dice.choice(templates).split()]
    return words[:-1] if len(words) > 1 and words[0] not in UNCUT and dice.random() < 0.03 else words


def block_of(dice, templates):
    """Some commands, and for each the commands whose replies it returns."""
    one, chance = command_of(dice, templates), dice.random()
    if chance < 0.1:
        return [(["EVAL", dice.choice(CALLERS), 0, *one], None)]
    if chance < 0.12:
        return [(["EVAL", dice.choice(SCRIPTS), 0, *dice.choices(WORDS["v"], k=2)], None)]
    if chance < 0.17:
        queued = [command_of(dice, templates) for _ in range(dice.randrange(5))]
        before = [command_of(dice, ["WATCH k k"]), one] if dice.random() < 0.4 and one[0] != "SWAPDB" else []
        return [*((it, None) for it in [*before, ["MULTI"], *queued]), (["EXEC" if dice.random() < 0.9 else "DISCARD"], queued)]
    return [(command_of(dice, ["FLUSHDB", "FLUSHALL SYNC", "EXEC", "DISCARD", "UNWATCH"]) if chance < 0.18 else one, None)]


def compare(fleet, namespace, count, next_block):
    done, differences = 0, {}
    for seed in range(1, 7):
        dice, clients = random.Random(seed), [Client(fleet.addresses[seed % 3], namespace=namespace), valkey(fleet)]
        for client in clients:
            client.pipeline(f"HELLO {2 + seed % 2}", "FLUSHALL")
        while done < count * seed / 6:
            batch = [it for _ in range(100) for it in next_block(dice)]
            done += len(batch)
            replies = [client.pipeline(*(command for command, _ in batch)) for client in clients]
            for at, ((command, queued), *both) in enumerate(zip(batch, *replies, strict=True)):
                ours, theirs = (
                    [*map(comparable, queued, it)] if queued and type(it) is list else [comparable(command, it)] for it in both
                )
                if ours != theirs:
                    before = [it for it, _ in batch[max(at - 3 - len(queued or []), 0) : at]]
                    differences.setdefault(command[0], f"seed {seed}, after {before}:\n  {command}\n  {ours}\n  Valkey: {theirs}")
                    for client in clients:
                        client.pipeline("SELECT 0", "FLUSHALL")
                    break
    assert not differences, "\n".join(differences.values())
    return f"{done:,} commands"


def valkey(fleet):
    return eventually(lambda: Client(fleet.addresses[0], 7999))


def set_up(fleet):
    options = ["--bind", fleet.addresses[0], "--port", "7999", "--save", "", "--dir", fleet.folder, "--protected-mode", "no"]
    fleet.start("valkey", os.environ["LONGSHORE_TEST_VALKEY"], *options)
    assert fleet.show("cache", "ns", "create", "whole", "--whole")["whole"]


def check_namespace_of_the_ring(fleet):
    templates = ANYWHERE.split("|")
    return compare(fleet, "default", COUNT // 10, lambda dice: [(command_of(dice, templates), None)])


def check_whole_namespace(fleet):
    templates = f"{ANYWHERE}|{WHOLE}|{WHOLE}{LARGE}".split("|")
    return compare(fleet, "whole", COUNT, lambda dice: block_of(dice, templates))
