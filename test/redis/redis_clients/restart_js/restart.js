// SPDX-License-Identifier: Apache-2.0
// node restart.js ioredis|node-redis PORT: see restart_program() in test_redis_clients.py.
const readline = require("readline");
const Redis = require("ioredis");
const { createClient } = require("redis");

const [library, port] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const ignore = () => {};
let message = "none";

async function connect(options) {
  if (library === "ioredis") {
    return new Redis(url).on("error", ignore);
  }
  return createClient({ url, ...options }).on("error", ignore).connect();
}

async function main() {
  const subscriber = await connect();
  const database = await connect();
  const cache = await connect({ clientSideCache: {} });
  if (library === "ioredis") {
    await subscriber.on("message", (_, text) => { message = text; }).subscribe("news");
  } else {
    await subscriber.subscribe("news", (text) => { message = text; });
  }
  await database.select(3);
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    const values = Promise.all([database.get("database"), cache.get("price")]);
    console.log(message, ...(await values.catch((error) => [error.message])));
  }
}

main();
