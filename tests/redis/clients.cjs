// Programs for node-redis and ioredis.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { Redis } = require("ioredis");
const { createClient, ErrorReply } = require("redis");
const { KEY, SECOND_URL, URL } = require("./parties.cjs");

// Exit status that `run` reports as "not supported".
const NOT_SUPPORTED = 77;

const connect = (url, options) => createClient({ url, ...options }).connect();

async function assertSeparateDatabases(one, secondOne, zero) {
  await one.set(KEY, "one");
  assert.equal(await zero.get(KEY), null);
  await zero.set(KEY, "zero");
  assert.equal(await secondOne.get(KEY), "one");
}

exports.node_redis = async () => {
  for (const options of [{}, { RESP: 2 }, { RESP: 3 }]) {
    const first = await connect(URL, options);
    const second = await connect(SECOND_URL, options);
    await first.set(KEY, "value");
    assert.equal(await second.get(KEY), "value");
    assert.deepEqual(await first.multi().del(KEY).hSet(KEY, "field", "1").exec(), [1, 1]);
    assert.deepEqual({ ...(await second.hGetAll(KEY)) }, { field: "1" });
    assert.equal(await second.del(KEY), 1);
  }
};

exports.node_redis_database = async () => {
  const one = await connect(URL, { database: 1 });
  const secondOne = await connect(SECOND_URL, { database: 1 });
  await assertSeparateDatabases(one, secondOne, await connect(SECOND_URL));
};

exports.node_redis_client_cache = async () => {
  const probe = await connect(URL, { RESP: 3 });
  try {
    await probe.sendCommand(["CLIENT", "TRACKING", "ON"]);
  } catch (error) {
    if (error instanceof ErrorReply) return NOT_SUPPORTED;
    throw error;
  }

  const reader = await connect(URL, { RESP: 3, clientSideCache: {} });
  const writer = await connect(SECOND_URL);
  await writer.set(KEY, "old");
  assert.equal(await reader.get(KEY), "old");
  assert.equal(await reader.get(KEY), "old");
  assert.equal(reader.clientSideCache.stats().hitCount, 1);

  // The cached entry has no expiry, so only the server's invalidation removes it.
  await writer.set(KEY, "new");
  const deadline = Date.now() + 5000;
  while ((await reader.get(KEY)) === "old" && Date.now() < deadline) await sleep(20);
  assert.equal(await reader.get(KEY), "new");
};

exports.ioredis = async () => {
  const first = new Redis(URL);
  const second = new Redis(SECOND_URL);
  await first.set(KEY, "1", "EX", 60);
  assert.equal(await second.get(KEY), "1");
  assert.deepEqual(await first.multi().incr(KEY).get(KEY).exec(), [
    [null, 2],
    [null, "2"],
  ]);
  assert.deepEqual(await second.pipeline().del(KEY).get(KEY).exec(), [
    [null, 1],
    [null, null],
  ]);
};

// ioredis continues in database 0 if the server refuses SELECT.
exports.ioredis_database = () =>
  assertSeparateDatabases(new Redis(URL, { db: 1 }), new Redis(SECOND_URL, { db: 1 }), new Redis(SECOND_URL));
