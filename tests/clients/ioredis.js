// Uses the cache as programs with ioredis do. Arguments: host, port.
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

// Every command for keys. They are in one slot, as a cluster needs it for those with several keys.
async function commands(client) {
  const later = Math.floor(Date.now() / 1000) + 100;
  for (const [expected, name, ...words] of [
    ["OK", "set", "{t}a", 1], ["1", "get", "{t}a"], [null, "set", "{t}a", 2, "NX"], [null, "set", "{t}no", 2, "XX"],
    ["1", "set", "{t}a", 2, "GET"], ["2", "getset", "{t}a", 3], [0, "setnx", "{t}a", 5], [1, "setnx", "{t}b", 5],
    [6, "incr", "{t}b"], [10, "incrby", "{t}b", 4], [9, "decr", "{t}b"], [0, "decrby", "{t}b", 9],
    [2, "append", "{t}c", "ab"], [2, "strlen", "{t}c"], ["ab", "getdel", "{t}c"], [0, "exists", "{t}c"],
    ["OK", "mset", "{t}d", "x", "{t}e", "y"], [["x", null, "y"], "mget", "{t}d", "{t}no", "{t}e"],
    [2, "touch", "{t}d", "{t}e"], ["string", "type", "{t}d"], [1, "del", "{t}d", "{t}no"], [1, "unlink", "{t}e"],
    [-1, "ttl", "{t}a"], [-2, "pttl", "{t}no"], [1, "expire", "{t}a", 100], [0, "expire", "{t}a", 50, "GT"],
    [1, "pexpire", "{t}a", 60000], [1, "persist", "{t}a"], [1, "expireat", "{t}a", later],
    [1, "pexpireat", "{t}a", later * 1000], ["3", "getex", "{t}a", "PERSIST"], [-1, "ttl", "{t}a"],
    ["OK", "setex", "{t}f", 100, "v"], ["OK", "psetex", "{t}f", 100000, "v"], ["OK", "set", "{t}f", "w", "KEEPTTL"],
    [1, "persist", "{t}f"], [1, "expire", "{t}f", -1], [2, "del", "{t}a", "{t}b", "{t}f"], ["PONG", "ping"],
    ["hi", "echo", "hi"],
  ]) {
    assert.deepEqual(await client[name](...words), expected, `${name} ${words}`);
  }
}

// The map lacks a node while that has been silent for half a second, as on a busy machine.
async function clientOfThreeNodes(host, port) {
  const deadline = Date.now() + 60000;
  for (;;) {
    const cluster = new Redis.Cluster([{ host, port }], { lazyConnect: true, redisOptions: { password: "any" } });
    await cluster.connect();
    const nodes = cluster.nodes("master").length;
    if (nodes === 3) return cluster;
    assert.ok(Date.now() < deadline, `the map has ${nodes} nodes`);
    cluster.disconnect();
    await sleep(200);
  }
}

async function main() {
  const [host, port] = process.argv.slice(2);
  const client = new Redis({ host, port: Number(port), db: 0, connectionName: "test", enableReadyCheck: true });
  await client.flushdb();
  await commands(client);
  assert.equal(await client.set("a", "1", "EX", 100), "OK");
  assert.equal(await client.get("a"), "1");
  assert.equal(await client.get("none"), null);
  assert.equal(await client.set("a", "2", "NX"), null);
  assert.equal(await client.incrby("a", 41), 42);
  assert.deepEqual(await client.mget("a", "none"), ["42", null]);
  assert.equal(await client.ttl("a"), 100);
  assert.deepEqual(await client.getBuffer("a"), Buffer.from("42"));
  const pipeline = client.pipeline();
  for (let n = 0; n < 200; n++) pipeline.set(`k${n}`, n).get(`k${n}`);
  const replies = await pipeline.exec();
  replies.forEach(([error, reply], at) => {
    assert.equal(error, null);
    assert.equal(reply, at % 2 ? String((at - 1) / 2) : "OK");
  });
  const found = new Set();
  for await (const keys of client.scanStream({ match: "k*", count: 50 })) keys.forEach((key) => found.add(key));
  assert.equal(found.size, 200);
  await assert.rejects(client.call("LPUSH", "l", "1"), /unknown command 'LPUSH'/);
  assert.equal(await client.quit(), "OK");
  const cluster = await clientOfThreeNodes(host, Number(port) + 1);
  assert.equal(await cluster.set("in-cluster", "1"), "OK");
  assert.equal(await cluster.get("in-cluster"), "1");
  await commands(cluster);
  await cluster.quit();
  console.log("ioredis", require("ioredis/package.json").version);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
