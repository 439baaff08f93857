// node-redis and ioredis as they come, at a follower. Transfers continue until the key `stop` exists.
const assert = require("assert/strict");
const { createClient, RESP_TYPES, WatchError } = require("redis");
const Redis = require("ioredis");
const [host, port] = process.argv.slice(2);

async function main() {
  const [one, two] = [await createClient({ socket: { host, port } }).connect(), new Redis(+port, host)];
  const bytes = require("crypto").randomBytes(100_000);
  await one.set("node", bytes, { EX: 1000 });
  assert(bytes.equals(await two.getBuffer("node")));
  assert(bytes.equals(await one.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }).get("node")));
  for (const client of [one, two]) await assert.rejects(client.set("node", Buffer.alloc(9 << 20)), /too long/);
  await Promise.all([one.watch("node"), two.watch("node")]);
  assert.equal(await one.del(["node", "none"]), 1);
  await assert.rejects(one.multi().set("node", "1").exec(), WatchError);
  assert.equal(await two.multi().set("node", "1").exec(), null);

  const transfer = async (client, name, sum) => {
    for (let count = 1; !(await client.exists("stop")); count++)
      assert.equal(sum((await client.multi().incr(name).decr(`${name} owes`).exec())[0]), count);
    await client.quit();
  };
  await Promise.all([transfer(one, "node-redis", (it) => it), transfer(two, "ioredis", (it) => it[1])]);
}
main();
