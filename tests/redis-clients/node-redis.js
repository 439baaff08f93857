// Tests node-redis with its defaults: node-redis.js HOST PORT PREFIX_OF_KEYS [PASSWORD]

import assert from "node:assert/strict";
import process from "node:process";

import { createClient, ErrorReply } from "redis";

const INCREMENTS = 1500;

const [host, port, prefix, password] = process.argv.slice(2);
const [key, counter] = [`${prefix}:key`, `${prefix}:counter`];
const socket = { host, port: Number(port) };
const client = createClient({ socket, ...(password && { password }) });
// The client would connect again and again.
client.on("error", assert.ifError);
await client.connect();

assert.equal(await client.ping(), "PONG");
assert.equal(await client.get(key), null);
assert.equal(await client.set(key, 41), "OK");
assert.equal(await client.incr(key), 42);
assert.equal(await client.get(key), "42");
assert.equal(await client.del(key), 1);
assert.equal(await client.del(key), 0);
assert.equal(await client.sendCommand(["CALL", "Put", key, "blue"]), '"Done"');
assert.equal(await client.sendCommand(["CALL", "Get", key]), '{"Value":"blue"}');

const counts = Array.from({ length: INCREMENTS }, (_, index) => index + 1);
// The client sends the commands of one tick as a pipeline.
assert.deepEqual(await Promise.all(counts.map(() => client.incr(counter))), counts);
assert.equal(await client.get(counter), String(INCREMENTS));

await assert.rejects(client.multi().set(key, "red").incr(counter).exec(), ErrorReply);
assert.equal(await client.get(key), "blue");
assert.equal(await client.incr(counter), INCREMENTS + 1);

await client.close();
