// The writers and workers of ioredis and BullMQ for `failover`.

const { appendFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { URL } = require("./parties.cjs");

const INTERVAL_MS = 100;

const sentinels = JSON.parse(process.env.APP_SENTINELS).map(([host, port]) => ({ host, port }));
const { hostname, port } = new globalThis.URL(URL);
const server = sentinels.length ? { sentinels, name: "mymaster" } : { host: hostname, port };
const connection = { ...server, socketTimeout: 1000, connectTimeout: 1000, sentinelCommandTimeout: 1000 };

// The same clock as in the other processes: CLOCK_MONOTONIC, in seconds.
const now = () => Number(process.hrtime.bigint()) / 1e9;
const report = (error) => console.error(now(), String(error));

async function writeForever(library, write) {
  for (let number = 0; ; number++) {
    const sent = now();
    try {
      await write(number);
      appendFileSync(`${library}.acknowledged`, `${number} 0 ${sent} ${now()}\n`);
    } catch (error) {
      report(error);
    }
    await sleep(INTERVAL_MS);
  }
}

exports.ioredis_writer = async () => {
  const client = new Redis(connection).on("error", report);
  await writeForever("ioredis", (number) => client.append("ioredis", `${number} `));
};

exports.bullmq_writer = async () => {
  const queue = new Queue("jobs", { connection }).on("error", report);
  await writeForever("bullmq", (number) => queue.add("perform", { number }, { removeOnComplete: true }));
};

exports.bullmq_worker = async () => {
  const perform = async (job) => appendFileSync("bullmq.done", `${job.data.number}\n`);
  // The socket timeout must exceed the time for which an idle worker blocks, which is at most 10 s.
  const options = { connection: { ...connection, socketTimeout: 11_000 }, autorun: false };
  await new Worker("jobs", perform, options).on("error", report).run();
};
