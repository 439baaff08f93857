// Libraries on top of node-redis and ioredis, with their default settings.
// See models/book/reference/client-libraries.md.
const assert = require("assert/strict");
const { createClient } = require("redis");
const Redis = require("ioredis");
const { Keyv } = require("keyv");
const KeyvRedis = require("@keyv/redis").default;
const { RedisStore } = require("connect-redis");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const Redlock = require("redlock");
const { Mutex, Semaphore } = require("redis-semaphore");
const [host, port] = process.argv.slice(2);

async function keyv(url) {
  const cache = new Keyv(new KeyvRedis(url));
  await cache.set("a", { number: 1 }, 1_000_000);
  await cache.setMany([{ key: "b", value: 2 }]);
  assert.deepEqual(await cache.get(["a", "b", "c"]), [{ number: 1 }, 2, undefined]);
  await cache.clear();
  assert.equal(await cache.has("a"), false);
  // A refused write resolves like any other, unless the application asks for errors.
  const tooLong = "x".repeat(3 << 20);
  await cache.set("a", tooLong);
  assert.equal(await cache.has("a"), false);
  const strict = new Keyv(new KeyvRedis(url, { throwOnErrors: true }), { throwOnErrors: true });
  await assert.rejects(strict.set("a", tooLong), /too long/);
  await Promise.all([cache.disconnect(), strict.disconnect()]);
}

async function sessions(client) {
  const store = new RedisStore({ client });
  const session = { cookie: {}, user: "ada" };
  await store.set("id", session);
  await store.touch("id", session);
  assert.deepEqual(await store.get("id"), session);
  assert.equal(await store.length(), 1);
  await store.destroy("id");
  assert.equal(await store.length(), 0);
}

async function mutex(client) {
  const held = new Mutex(client, "m", { lockTimeout: 1_000_000, refreshInterval: 50 });
  await held.acquire();
  assert.equal(await new Mutex(client, "m", { acquireAttemptsLimit: 1 }).tryAcquire(), false);
  // A refresh moves the deadline back up.
  await client.pexpire("mutex:m", 100_000);
  while ((await client.pttl("mutex:m")) <= 100_000);
  await held.release();
  assert.equal(await client.exists("mutex:m"), 0);
}

// ioredis sends a script's text once on each connection, and then the SHA-1 that it has computed.
async function scriptInTransaction(client) {
  const lua = 'if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end';
  client.defineCommand("release", { numberOfKeys: 1, lua });
  const replies = await client.multi().set("lock", "mine").release("lock", "yours").release("lock", "mine").exec();
  assert.deepEqual(replies, [[null, "OK"], [null, 0], [null, 1]]);
}

async function main() {
  const url = `redis://${host}:${port}`;
  const nodeRedis = await createClient({ url }).connect();
  const ioredis = new Redis(url);
  await Promise.all([
    keyv(url),
    sessions(nodeRedis),
    mutex(ioredis),
    scriptInTransaction(ioredis),
    assert.rejects(new Semaphore(ioredis, "s", 2).acquire(), /no Lua/),
    assert.rejects(new RateLimiterRedis({ storeClient: ioredis, points: 5, duration: 1 }).consume("a"), /no Lua/),
    assert.rejects(new Redlock([ioredis]).lock("r", 1000), /Exceeded 10 attempts/),
  ]);
  await Promise.all([nodeRedis.quit(), ioredis.quit()]);
}
main();
