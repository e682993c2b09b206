// SPDX-License-Identifier: Apache-2.0
const assert = require("assert");
const Redis = require("ioredis");
const { RateLimiterRedis } = require("rate-limiter-flexible");

async function flow() {
  const limiters = process.env.PORTS.split(" ").map((port) => new RateLimiterRedis(
    { storeClient: new Redis(Number(port), "127.0.0.1"), points: 25, duration: 3600 }));
  const [first, second, third] = limiters;
  const tries = await Promise.allSettled(
    Array.from({ length: 60 }, (_, number) => limiters[number % 3].consume("ada")));
  assert.equal(tries.filter(({ status }) => status === "fulfilled").length, 25);
  assert.equal((await first.get("ada")).consumedPoints, 60);
  assert.equal((await second.reward("ada", 40)).remainingPoints, 5);
  assert(await third.delete("ada"));
  await first.block("ada", 3600);
  await assert.rejects(second.consume("ada"), ({ msBeforeNext }) => msBeforeNext > 0);
  await third.block("ada", 1);
  while (await first.get("ada")) await new Promise((resolve) => setTimeout(resolve, 50));
  assert.equal((await second.consume("ada")).remainingPoints, 24);
  process.exit(0);
}

flow();
