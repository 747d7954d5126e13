// Does the main job of a Node framework with the service `redis`: run.js FUNCTION
const assert = require('node:assert/strict');

const url = 'redis://redis:6379/2';
const key = require('node:crypto').randomUUID();
const ioredis = () => new (require('ioredis'))(url, { maxRetriesPerRequest: null });

const jobs = {
  async sessions() {
    const store = new (require('connect-redis').RedisStore)({ client: await require('redis').createClient({ url }).connect() });
    const server = require('express')()
      .use(require('express-session')({ store, secret: key, resave: false, saveUninitialized: false }))
      .get('/:word', (request, response) => response.send((request.session.first ??= request.params.word)))
      .listen(0, '127.0.0.1');
    await require('node:events').once(server, 'listening');
    const get = (word, cookie = '') => fetch(`http://127.0.0.1:${server.address().port}/${word}`, { headers: { cookie } });
    const first = await get('a');
    assert.equal(await first.text(), 'a');
    assert.equal(await (await get('b', first.headers.get('set-cookie'))).text(), 'a');
  },
  async limiter() {
    const limiter = new (require('rate-limiter-flexible').RateLimiterRedis)({ storeClient: ioredis(), points: 2, duration: 600 });
    assert.equal((await limiter.consume(key, 2)).remainingPoints, 0);
    await assert.rejects(limiter.consume(key), (refusal) => refusal.consumedPoints === 3);
    assert.equal((await limiter.get(key)).consumedPoints, 3);
  },
  async bullmq() {
    await new (require('bullmq').Queue)('jobs', { connection: ioredis() }).add('job', {});
  },
  async sockets() {
    const adapter = require('@socket.io/redis-adapter').createAdapter(ioredis(), ioredis());
    await new (require('socket.io').Server)({ adapter }).fetchSockets();
  },
};

jobs[process.argv[2]]().then(() => process.exit(0));
