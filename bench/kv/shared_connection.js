// SPDX-License-Identifier: Apache-2.0
// node shared_connection.js PORT SECONDS multi|incr: prints the requests a second that 50 callers
// complete on one connection.
const assert = require("assert");
const Redis = require("ioredis");

const CALLERS = 50;
const [port, seconds, kind] = process.argv.slice(2);
const redis = new Redis(Number(port), "127.0.0.1");
const request = {
  multi: () => redis.multi().incr("count").expire("count", 60).exec(),
  incr: () => redis.incr("count"),
}[kind];

async function measure(millis) {
  await redis.del("count");
  const began = performance.now();
  let count = 0;
  await Promise.all(Array.from({ length: CALLERS }, async () => {
    for (; performance.now() < began + millis; count++) {
      await request();
    }
  }));
  const rate = count / (performance.now() - began) * 1000;
  assert.equal(await redis.get("count"), count);
  return rate;
}

async function main() {
  await measure(500); // warms up the compiler of Node.js
  console.log(Math.round(await measure(seconds * 1000)));
  redis.disconnect();
}

main();
