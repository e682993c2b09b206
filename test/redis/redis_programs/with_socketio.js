// SPDX-License-Identifier: Apache-2.0
const assert = require("assert");
const { once } = require("events");
const http = require("http");
const { setTimeout } = require("timers/promises");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

// A server at this node, with one client in the room.
async function serve(port, number) {
  const [publisher, subscriber] = [1, 2].map(() => new Redis(Number(port), "127.0.0.1"));
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const adapter = createAdapter(publisher, subscriber, { requestsTimeout: 60000 });
  const server = new Server(listener, { adapter });
  server.on("connection", (socket) => socket.join("room"));
  server.on("who", (answer) => answer(number));
  const client = io(`http://127.0.0.1:${listener.address().port}`, { transports: ["websocket"] });
  client.on("count", (answer) => answer(number));
  await once(client, "connect");
  await subscriber.ping();
  return { server, client, publisher, subscriber };
}

async function flow() {
  const all = await Promise.all(process.env.PORTS.split(" ").map(serve));
  const [first, second, third] = all.map(({ server }) => server);
  const heard = Promise.all(all.map(({ client }) => once(client, "news")));
  first.to("room").emit("news", "hello");
  assert.deepEqual(await heard, [["hello"], ["hello"], ["hello"]]);
  assert.equal((await second.in("room").fetchSockets()).length, 3);
  assert.deepEqual((await third.serverSideEmitWithAck("who")).sort(), [0, 1]);
  assert.deepEqual((await first.timeout(60000).emitWithAck("count")).sort(), [0, 1, 2]);
  process.exit(0);
}

// The first node is killed and restarted once this has printed a line. fetchSockets() waits for as
// many servers as PUBSUB NUMSUB counts, so it times out if the old subscriptions still count.
async function restart() {
  const all = await Promise.all(process.env.PORTS.split(" ").map(serve));
  const { publisher, subscriber } = all[0];
  const reconnected = [publisher, subscriber].map(
    (connection) => new Promise((resolve) => connection.on("error", () => {}).once("ready", resolve)),
  );
  console.log("connected");
  await Promise.all(reconnected);
  await subscriber.ping();
  await setTimeout(2000);
  assert.equal((await all[1].server.in("room").fetchSockets()).length, 3);
  process.exit(0);
}

({ flow, restart })[process.argv[2]]();
