// Tests ioredis with its defaults: ioredis.js HOST PORT PREFIX_OF_KEYS [PASSWORD]

import assert from "node:assert/strict";
import { once } from "node:events";
import process from "node:process";

import { Redis, ReplyError } from "ioredis";

const INCREMENTS = 1500;

const [host, port, prefix, password] = process.argv.slice(2);
const [key, counter] = [`${prefix}:key`, `${prefix}:counter`];
const client = new Redis({ host, port: Number(port), ...(password && { password }) });
// The client would hide these, and send its commands again.
client.on("error", assert.ifError);
client.on("reconnecting", () => assert.fail("the connection was lost"));

assert.equal(await client.ping(), "PONG");
assert.equal(await client.get(key), null);
assert.equal(await client.set(key, 41), "OK");
assert.equal(await client.incr(key), 42);
assert.equal(await client.get(key), "42");
assert.equal(await client.del(key), 1);
assert.equal(await client.del(key), 0);
assert.equal(await client.call("CALL", "Put", key, "blue"), '"Done"');
assert.equal(await client.call("CALL", "Get", key), '{"Value":"blue"}');

const pipeline = client.pipeline(Array.from({ length: INCREMENTS }, () => ["incr", counter]));
const replies = await pipeline.exec();
assert.equal(replies.length, INCREMENTS);
for (const [index, [error, count]] of replies.entries()) {
  assert.ifError(error);
  assert.equal(count, index + 1);
}
assert.equal(await client.get(counter), String(INCREMENTS));

await assert.rejects(client.multi().set(key, "red").incr(counter).exec(), ReplyError);
assert.equal(await client.get(key), "blue");
assert.equal(await client.incr(counter), INCREMENTS + 1);

const [farewell] = await Promise.all([client.quit(), once(client, "end")]);
assert.equal(farewell, "OK");
