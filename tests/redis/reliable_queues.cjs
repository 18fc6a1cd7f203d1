// The producer and worker of BullMQ for `jobs`, with its settings for reliable delivery.

const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const { URL } = require("./parties.cjs");

// The duration limits the rate of jobs, and makes it likely that a kill interrupts one.
const JOB_DURATION_MS = 10;

const connection = { url: URL };
const report = (error) => console.error(String(error));

// Enqueues one job for each line of the standard input.
exports.bullmq_producer = async () => {
  const defaultJobOptions = { attempts: 10, removeOnComplete: 100 };
  const queue = new Queue("jobs", { connection, defaultJobOptions }).on("error", report);
  const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

  let nextId = 0;
  while (!(await lines.next()).done) {
    // A failed call may have stored its job. The next attempt has a new id, so it is not counted as a duplicate.
    for (;;) {
      const id = nextId++;
      try {
        await queue.add("perform", { id }, { jobId: `job${id}` });
        appendFileSync("acknowledged.ids", `${id}\n`);
        break;
      } catch (error) {
        report(error);
        await sleep(200);
      }
    }
  }
};

exports.bullmq_worker = async () => {
  async function perform(job) {
    await sleep(JOB_DURATION_MS);
    appendFileSync("run.ids", `${job.data.id}\n`);
  }

  // By default, a job that stalls twice fails, even if it has never run.
  const recovery = { lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 10, runRetryDelay: 1000 };
  await new Worker("jobs", perform, { connection, autorun: false, ...recovery }).on("error", report).run();
};
