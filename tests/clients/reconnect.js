// Like reconnect.py, with ioredis.
const assert = require("node:assert");
const { once } = require("node:events");
const Redis = require("ioredis");

async function main() {
  const [host, port] = [process.argv[2], Number(process.argv[3])];
  const login = { username: "js", password: "any", maxRetriesPerRequest: null };
  const plain = new Redis({ host, port, ...login });
  const cluster = new Redis.Cluster([{ host, port: port + 1 }], { redisOptions: login, maxRedirections: 200 });
  // Refused connections to the dead host.
  [plain, cluster].forEach((client) => client.on("error", () => {}));
  const counts = new Array(32).fill(0);
  async function count(client) {
    for (const [key, before] of counts.entries()) {
      counts[key] = await client.incr(`n${key}`);
      assert(counts[key] > before, `n${key}: ${before}, then ${counts[key]}`);
    }
  }
  let isDead = false;
  process.once("SIGUSR1", () => (isDead = true));
  await count(plain);
  await count(cluster);
  console.log("counting");
  while (!isDead) await count(cluster);
  await count(cluster);
  const isBack = once(process, "SIGUSR1");
  console.log("gone on");
  await isBack;
  await count(plain);
  process.exit(0);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
