// Programs for Node's session store, cache, rate limiter, lock, socket.io adapter and job queue.
// Each program loads its own library, because loading all of them takes seconds.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { KEY, SECOND_URL, URL } = require("./parties.cjs");

const URLS = [URL, SECOND_URL];

const nodeRedis = (url) => require("redis").createClient({ url }).connect();
const ioredis = (url) => new (require("ioredis").Redis)(url);

async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

exports.connect_redis = async () => {
  const { RedisStore } = require("connect-redis");
  const express = require("express");
  const session = require("express-session");

  async function serve(url) {
    const store = new RedisStore({ client: await nodeRedis(url) });
    const app = express().use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
    app.get("/", (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)));
    app.get("/logout", (request, response) => request.session.destroy(() => response.json(0)));
    return listen(createServer(app));
  }

  const [first, second] = await Promise.all(URLS.map(serve));
  const login = await fetch(first);
  assert.equal(await login.json(), 1);

  const headers = { cookie: login.headers.get("set-cookie").split(";")[0] };
  const visit = async (address) => (await fetch(address, { headers })).json();
  assert.equal(await visit(second), 2);
  assert.equal(await visit(first), 3);
  await visit(`${second}/logout`);
  assert.equal(await visit(first), 1);
};

exports.keyv = async () => {
  const { Keyv } = require("keyv");
  const { default: KeyvRedis } = require("@keyv/redis");
  const [first, second] = URLS.map((url) => new Keyv(new KeyvRedis(url), { namespace: KEY }));
  await first.set("user", { name: "ada" }, 60_000);
  await first.set("other", 1);
  assert.deepEqual(await second.get("user"), { name: "ada" });
  assert.equal(await second.delete("user"), true);
  assert.equal(await first.get("user"), undefined);

  assert.equal(await first.get("other"), 1);
  await second.clear();
  assert.equal(await first.get("other"), undefined);
};

exports.rate_limiter_flexible = async () => {
  const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
  const limiter = (url) => new RateLimiterRedis({ storeClient: ioredis(url), points: 2, duration: 60 });
  const [first, second] = URLS.map(limiter);
  assert.equal((await first.consume(KEY)).remainingPoints, 1);
  assert.equal((await second.consume(KEY)).remainingPoints, 0);
  await assert.rejects(first.consume(KEY), (refusal) => refusal instanceof RateLimiterRes);
};

async function assertExclusion(resources) {
  const { default: Redlock, ExecutionError } = require("redlock");
  const [first, second] = URLS.map((url) => new Redlock([ioredis(url)]));
  const lock = await first.acquire(resources, 30_000);
  for (const resource of resources) {
    await assert.rejects(second.acquire([resource], 30_000, { retryCount: 0 }), ExecutionError);
  }

  const extended = await lock.extend(30_000);
  await extended.release();
  const rival = await second.acquire(resources, 30_000, { retryCount: 0 });
  await rival.release();
}

exports.redlock = () => assertExclusion([KEY]);

exports.redlock_two = () => assertExclusion([`${KEY}:first`, `${KEY}:second`]);

exports.socket_io = async () => {
  const { createAdapter } = require("@socket.io/redis-adapter");
  const { Server } = require("socket.io");
  const { io } = require("socket.io-client");

  async function serve(url) {
    const http = createServer();
    const adapter = createAdapter(await nodeRedis(url), await nodeRedis(url), { key: KEY });
    return { server: new Server(http, { adapter }), address: await listen(http) };
  }

  const [first, second] = await Promise.all(URLS.map(serve));
  const client = io(second.address);
  await once(client, "connect");
  // The adapter does not wait for the replies to its subscriptions.
  await sleep(500);

  const received = once(client, "news");
  first.server.emit("news", "hello");
  assert.deepEqual(await received, ["hello"]);

  // fetchSockets() waits for as many servers as PUBSUB NUMSUB counts, so the count must include other nodes.
  const ids = (await first.server.fetchSockets()).map((socket) => socket.id);
  assert.deepEqual(ids, [client.id]);
};

exports.bullmq = async () => {
  const { Queue, QueueEvents, Worker } = require("bullmq");
  const queue = new Queue(KEY, { connection: { url: URL } });
  const events = new QueueEvents(KEY, { connection: { url: URL } });
  await events.waitUntilReady();
  new Worker(KEY, async ({ data }) => data.left + data.right, { connection: { url: SECOND_URL } });

  for (const left of [2, 4]) {
    const job = await queue.add("add", { left, right: 3 });
    assert.equal(await job.waitUntilFinished(events, 30_000), left + 3);
    // The next job arrives while the worker waits.
    await sleep(300);
  }
  assert.equal(await queue.getCompletedCount(), 2);
};
