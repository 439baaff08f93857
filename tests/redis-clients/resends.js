// Sends one INCR with each setting, on a key of that name, through a proxy that loses the first reply.
const { createClient } = require("redis");
const Redis = require("ioredis");
const [host, port] = process.argv.slice(2);

const clients = {
  "node-redis": (url) => createClient({ url }).on("error", () => {}).connect(),
  ioredis: (url) => new Redis(url).on("error", () => {}),
  "ioredis without resending": (url) => new Redis(url, { maxRetriesPerRequest: 0 }).on("error", () => {}),
};

async function main() {
  for (const [name, connect] of Object.entries(clients)) {
    const client = await connect(`redis://${host}:${port}`);
    await client.incr(name).catch(() => {});
  }
  process.exit(0);
}
main();
