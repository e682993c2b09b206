// SPDX-License-Identifier: Apache-2.0
const assert = require("assert");
const crypto = require("crypto");
const fs = require("fs");
const readline = require("readline");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");

const { PORTS, BY_SENTINEL, RAN, URL, BATCH = 1, WITHOUT_RESULTS } = process.env;
const addresses = PORTS.split(" ").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const connection = BY_SENTINEL
  ? { sentinels: addresses, name: "mymaster", sentinelCommandTimeout: 1000 }
  : { url: URL };
const log = (error) => console.error(error.message);
const queue = new Queue("jobs", { connection }).on("error", log);

const checksum = (name, text) => crypto.createHash("md5").update(name + text).digest("hex");

async function run(job) {
  if (job.name === "parent") return Object.values(await job.getChildrenValues());
  const { payload, sum } = job.data;
  const isDamaged = payload && checksum(job.name, payload) !== sum;
  fs.appendFileSync(RAN, `${isDamaged ? "damaged" : job.name}\n`);
  if (job.name === "broken" || (job.name === "flaky" && job.attemptsMade === 0)) {
    throw new Error(job.name);
  }
  return job.name.toUpperCase();
}

function work() {
  new Worker("jobs", run, { connection, concurrency: Math.max(4, BATCH) }).on("error", log);
}

async function flow() {
  const events = new QueueEvents("jobs", { connection, lastEventId: "0" });
  const result = async (adding) => (await adding).waitUntilFinished(events);
  const again = { attempts: 2, backoff: 200 };
  const began = Date.now();
  assert.equal(await result(queue.add("delayed", {}, { delay: 1000 })), "DELAYED");
  assert(Date.now() - began >= 1000);
  assert.equal(await result(queue.add("flaky", {}, again)), "FLAKY");
  await assert.rejects(result(queue.add("broken", {}, again)), /broken/);
  const children = [{ name: "plain", queueName: "jobs", opts: { priority: 3 } }];
  const tree = await new FlowProducer({ connection })
    .add({ name: "parent", queueName: "jobs", children });
  assert.deepEqual(await result(tree.job), ["PLAIN"]);
  assert.deepEqual(await queue.getJobCounts("completed", "failed"), { completed: 4, failed: 1 });
  assert.equal((await queue.getWorkers()).length, 1);
  process.exit(0);
}

async function produce() {
  for await (const name of readline.createInterface({ input: process.stdin })) {
    try {
      await queue.add(name, {}, { removeOnComplete: true });
      console.log(`+${name}`);
    } catch (error) {
      console.log(`-${name}`);
      log(error);
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }
}

async function fill() {
  for (let number = 0; ; ) {
    const jobs = Array.from({ length: BATCH }, () => {
      const name = `job${number++}`;
      const payload = crypto.randomBytes(1000).toString("hex");
      const opts = WITHOUT_RESULTS ? { removeOnComplete: true } : {};
      return { name, data: { payload, sum: checksum(name, payload) }, opts };
    });
    await queue.addBulk(jobs);
    console.log(jobs.map(({ name }) => `+${name}`).join("\n"));
  }
}

({ work, flow, produce, fill })[process.argv[2]]();
