// The console's page of the service `jobs`: running jobs, the history, and the workers.

import { MAX_PREVIEW_BYTES, badge, button, card, crumbs, dialog, empty, facts, formatBytes } from "/console/kit.js";
import { formatCount, formatDuration, formatTime, h, header, meter, notice, plural, preview } from "/console/kit.js";
import { stack, stats, table, toast } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {{tasks: number, done: number, bytes: number, bytes_done: number}} Tally */
/** @typedef {{attempt: string, worker: string, percent: number, elapsed_ms: number, is_slow: boolean}} Attempt */
/**
 * @typedef {object} Job
 * @property {number} id
 * @property {string} what
 * @property {string | null} user
 * @property {"running" | "done" | "failed" | "cancelled"} stage
 * @property {string | null} why
 * @property {Tally} maps
 * @property {Tally} reduces
 * @property {number} local_maps
 * @property {Attempt[]} running
 * @property {{attempt: string, why: string}[]} failures
 * @property {Record<string, number>} counters
 * @property {number} began_ms
 * @property {number} elapsed_ms
 * @property {string | null} output
 * @property {{target: string | null}} paths
 * @property {number} output_bytes
 * @property {boolean} is_released
 */
/** @typedef {{start: Uint8Array, totalBytes: number, files: number}} Result */
/** @typedef {{name: string, address: string, slots: number, running: number, is_full: boolean, is_draining: boolean}} Worker */

const TONES = /** @type {const} */ ({ running: "info", done: "good", failed: "bad", cancelled: "idle" });
/** An input in this cluster's file system, in a job's description: `CODE on INPUT, INPUT`. */
const INPUT = /(?<= on |, )(synod:\/\/\/.*?)(?=, |$)/;
const MAX_PREVIEW_FILES = 100;

/** @param {Page} page */
export default async function (page) {
  const id = page.params.get("id");
  /** @type {Promise<Result | null> | undefined} */
  let result;
  // The result is read once. It may have been deleted, or the user may not read it.
  const resultIn = (/** @type {string} */ folder) => (result ??= readResult(page, folder).catch(() => null));
  await page.poll(1000, () => (id === null ? showAll(page) : showJob(page, Number(id), resultIn)));
}

/** A description begins with the job's code, and ends with its input. @param {string} text */
function shortened(text) {
  return text.length > 100 ? `${text.slice(0, 40)}…${text.slice(-59)}` : text;
}

/** @param {Tally} tally */
function progress(tally) {
  if (tally.tasks === 0) return "none";
  const fraction = tally.done === tally.tasks ? 1 : tally.bytes_done / Math.max(tally.bytes, 1);
  return meter(fraction, `${tally.done} of ${tally.tasks}`);
}

/** @param {Page} page */
async function showAll(page) {
  /** @type {[Job[], Worker[]]} */
  const [jobs, workers] = await Promise.all([
    page.json("/jobs/list", { method: "POST" }),
    page.json("/jobs/workers", { method: "POST" }),
  ]);
  const running = jobs.filter((job) => job.stage === "running");
  const ended = jobs.filter((job) => job.stage !== "running").reverse();
  const slots = workers.reduce((sum, worker) => sum + worker.slots, 0);
  const busy = workers.reduce((sum, worker) => sum + worker.running, 0);
  const none = empty("No job runs", "Submit one:", "synod job count FILE --run-on cluster");
  page.show(
    header("Jobs"),
    stats([
      ["Running", running.length],
      ["Workers", workers.length, `${busy} of ${slots} slots busy`],
      ["Failed", ended.filter((job) => job.stage === "failed").length, "in the history"],
    ]),
    card("Running", jobTable(page, running, none)),
    card("History", jobTable(page, ended, empty("No job has ended", "The last 200 are kept."))),
    card("Workers", workerTable(workers)),
  );
}

/**
 * @param {Page} page
 * @param {Job[]} jobs
 * @param {HTMLElement} whenEmpty
 */
function jobTable(page, jobs, whenEmpty) {
  const rows = jobs.map((job) => [
    stack(h("a", { href: page.link({ id: job.id }) }, `Job ${job.id}`), shortened(job.what)),
    badge(job.stage, TONES[job.stage]),
    progress(job.maps),
    progress(job.reduces),
    formatTime(job.began_ms),
    formatDuration(job.elapsed_ms),
  ]);
  const wide = ["Maps", "Reduces", "Started"].map((title) => ({ title, wide: true }));
  return table(["Job", "State", ...wide, { title: "Time", numeric: true }], rows, whenEmpty);
}

/** @param {Worker[]} workers */
function workerTable(workers) {
  const rows = workers.map((worker) => [
    stack(worker.name, worker.address),
    worker.is_full ? badge("disk full", "bad") : worker.is_draining ? badge("draining", "warn") : badge("up", "good"),
    meter(worker.running / worker.slots, `${worker.running} of ${worker.slots}`),
  ]);
  return table(["Worker", "State", "Slots"], rows, empty("No workers", "Add a machine:", "synod job worker"));
}

/**
 * @param {Page} page
 * @param {number} id
 * @param {(folder: string) => Promise<Result | null>} resultIn
 */
async function showJob(page, id, resultIn) {
  /** @type {[Job[], {attempt: string, text: number[]}[]]} */
  const [[job], logs] = await Promise.all([
    page.json("/jobs/status", { json: { job: id } }),
    page.json("/jobs/logs", { json: { job: id } }),
  ]);
  const title = crumbs([["Jobs", page.link({})], [`Job ${id}`]]);
  if (job === undefined) {
    page.show(header(title), card(null, empty("No such job", "It may have left the history.")));
    return;
  }
  const cancel = async () => {
    /** @type {{refused?: string}} */
    const response = await page.json("/jobs/cancel", { json: { job: id } });
    if (response.refused) throw new Error(response.refused);
    toast(`Job ${id} is cancelled`);
  };
  const verb = job.stage === "running" ? "Stop" : "Discard";
  const confirm = () =>
    dialog(
      { title: `${verb} job ${id}?`, action: `${verb} job`, kind: "danger", submit: cancel },
      h("p", null, "The results of its finished tasks are deleted, and it cannot be resumed."),
    );
  const canCancel = page.may("write") && job.stage !== "done" && !job.is_released;
  const decoder = new TextDecoder();
  const attempts = job.running.map((attempt) => [
    stack(attempt.attempt, attempt.is_slow ? `${attempt.worker}, slow` : attempt.worker),
    meter(attempt.percent / 100, `${attempt.percent} %`),
    formatDuration(attempt.elapsed_ms),
  ]);
  const joined = job.stage === "done" && job.paths.target !== null && (await resultIn(job.paths.target));
  page.show(
    header(title, canCancel ? button(`${verb} job`, confirm, "danger") : null),
    job.why === null ? null : notice("bad", job.why),
    card(null, h("code", null, withLinks(job.what)), summary(job)),
    joined && resultCard(joined),
    listing("Running attempts", ["Attempt", "Progress", "Time"], attempts),
    listing(
      "Failed attempts",
      ["Attempt", "Reason"],
      job.failures.map((failure) => [failure.attempt, failure.why]),
    ),
    listing(
      "Counters",
      ["Name", "Count"],
      Object.entries(job.counters).map(([name, count]) => [name, formatCount(count)]),
    ),
    listing(
      "Logs",
      ["Attempt", "Standard error"],
      logs.map((log) => [
        log.attempt,
        h("pre", {}, log.text.length > 0 ? decoder.decode(new Uint8Array(log.text)) : "Further logs were not kept."),
      ]),
    ),
  );
}

/**
 * A card with a table, or nothing if there are no rows.
 * @param {string} title
 * @param {string[]} columns
 * @param {(string | HTMLElement)[][]} rows
 */
function listing(title, columns, rows) {
  return rows.length > 0 ? card(title, table(columns, rows, null)) : null;
}

/** Only a result in the file system stays in the cluster. @param {Job} job */
function result({ stage, output, output_bytes, paths: { target } }) {
  const size = stage === "done" && formatBytes(output_bytes);
  if (target === null)
    return stack(output ?? "Standard output", [size && `${size}, `, "on the machine that submitted the job"]);
  return stack(size ? fileLink(target, target) : target, size);
}

/** @param {string} path @param {string} text */
function fileLink(path, text) {
  return h("a", { href: `#/fs?${new URLSearchParams({ path })}` }, text);
}

/** A job's description, with links to its inputs. A pattern leads to the folder above it. @param {string} what */
function withLinks(what) {
  const pathOf = (/** @type {string} */ input) => input.slice("synod://".length).replace(/[^/]*[*?[{].*/, "");
  return what.split(INPUT).map((part, index) => (index % 2 === 1 ? fileLink(pathOf(part), part) : part));
}

/**
 * Reads the start of a result. Each reduce task has written one file of it.
 * @param {Page} page
 * @param {string} folder
 * @returns {Promise<Result>}
 */
async function readResult(page, folder) {
  /** @param {string} path @param {string} query */
  const url = (path, query) => `/webhdfs/v1${path.split("/").map(encodeURIComponent).join("/")}?${query}`;
  /** @type {{FileStatuses: {FileStatus: {pathSuffix: string, length: number}[]}}} */
  const { FileStatuses } = await page.json(url(folder, "op=LISTSTATUS"));
  const files = FileStatuses.FileStatus.filter(({ pathSuffix }) => /^(mr-out|part)-/.test(pathSuffix));
  files.sort((one, other) => one.pathSuffix.localeCompare(other.pathSuffix, "en", { numeric: true }));

  let start = new Blob();
  for (const { pathSuffix } of files.filter(({ length }) => length > 0).slice(0, MAX_PREVIEW_FILES)) {
    if (start.size === MAX_PREVIEW_BYTES) break;
    const query = `op=OPEN&data=true&length=${MAX_PREVIEW_BYTES - start.size}`;
    start = new Blob([start, await (await page.request(url(`${folder}/${pathSuffix}`, query))).blob()]);
  }
  const totalBytes = files.reduce((sum, { length }) => sum + length, 0);
  return { start: new Uint8Array(await start.arrayBuffer()), totalBytes, files: files.length };
}

/** @param {Result} result */
function resultCard({ start, totalBytes, files }) {
  const title = ["Result", h("small", null, `${plural(files, "file")} in order`)];
  return card(title, preview(start, totalBytes, "The files of the output have the rest."));
}

/** @param {Job} job */
function summary(job) {
  return facts([
    ["State", badge(job.stage, TONES[job.stage])],
    ["Started", job.user === null ? formatTime(job.began_ms) : `${formatTime(job.began_ms)} by ${job.user}`],
    ["Time", formatDuration(job.elapsed_ms)],
    ["Input", formatBytes(job.maps.bytes)],
    ["Maps", progress(job.maps)],
    ["Maps on the host of their input", `${job.local_maps} of ${job.maps.done}`],
    ["Reduces", progress(job.reduces)],
    ["Output", result(job)],
  ]);
}
