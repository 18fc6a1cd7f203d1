// The producer and worker of BullMQ for `move-jobs`.

const { once } = require("node:events");
const { appendFileSync, readFileSync } = require("node:fs");
const { Queue, Worker } = require("bullmq");
const { URL } = require("./parties.cjs");

const connection = { url: URL };

// Enqueues a job for each line of `next.jobs`, which has an id and a delay in seconds.
exports.bullmq_producer = async () => {
  const queue = new Queue("jobs", { connection });
  for (const line of readFileSync("next.jobs", "utf8").trim().split("\n")) {
    const [id, delaySeconds] = line.split(" ").map(Number);
    await queue.add("perform", { id }, { delay: 1000 * delaySeconds, removeOnComplete: true });
  }
};

exports.bullmq_worker = async () => {
  const worker = new Worker("jobs", async (job) => appendFileSync("run.ids", `${job.data.id}\n`), { connection });
  await once(process, "SIGTERM");
  await worker.close();
};
