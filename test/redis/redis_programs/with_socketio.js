// SPDX-License-Identifier: Apache-2.0
const assert = require("assert");
const { once } = require("events");
const http = require("http");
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
  return { server, client };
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

flow();
