// MapReduce: the attempts of each task, and the map outputs on the workers' disks.

import { box, boxes, chip, chips, figures, grid, legend, nodeName, section } from "../drawing.js";
import { plural } from "../kit.js";
import { wordCount } from "./word-count.js";

/** @typedef {{worker: number, state: "running" | "result" | "lost" | "failed" | "stopped", percent: number}} Attempt */
/** @typedef {{name: string, state: "waiting" | "assigned" | "done", attempts: Attempt[], input?: number}} Task */
/** @typedef {{job: string, attempts: number, maps: Task[], reduces: Task[]}} Overview */
/** @typedef {{role: string, state?: string, task?: string | null, slow?: boolean, outputs: string[]}} Worker */

const COORDINATOR = 1;
/** @type {Record<Attempt["state"], import("../drawing.js").ChipStyle>} */
const ATTEMPTS = {
  running: { color: "info", dashed: true },
  result: { color: "good", solid: true },
  lost: { color: "bad", struck: true },
  failed: { color: "warn", struck: true },
  stopped: { struck: true },
};
/** @type {Record<string, import("../drawing.js").Tone>} */
const TONES = {
  done: "good",
  failed: "bad",
  cancelled: "warn",
  run: "info",
  drop: "warn",
  idle: "idle",
  progress: "idle",
  orders: "idle",
};

/** @param {Task} task */
function row({ name, state, attempts, input }) {
  const items = attempts.map(({ worker, state, percent }) =>
    chip(`worker ${worker}${state === "running" ? `, ${percent} %` : ""}`, { ...ATTEMPTS[state], title: state }),
  );
  return [input ? `${name}, input on worker ${input}` : name, state, chips(items)];
}

/** @param {import("../drawing.js").LabNode} node */
function disk(node) {
  /** @type {Worker} */
  const { outputs } = node.view;
  const items = outputs.map((name) => chip(name, { color: "good" }));
  return box(nodeName(node), node.up ? "idle" : "bad", chips(items, { whenEmpty: node.up ? "empty" : "lost" }));
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Tasks",
  draw(frame) {
    /** @type {Overview} */
    const { job, attempts, maps, reduces } = frame.overview;
    const { counter, remote_reads: remoteReads } = frame.overview;
    const tasks = [...maps, ...reduces];
    const done = tasks.filter(({ state }) => state === "done").length;
    const workers = frame.nodes.filter(({ id }) => id !== COORDINATOR);
    return [
      figures([
        ["Job", job, TONES[job]],
        ["Tasks done", `${done} of ${tasks.length}`],
        ["Attempts", attempts],
      ]),
      frame.overview.words && wordCount(frame.overview.words),
      grid(["Task", "State", "Attempts"], tasks.map(row)),
      legend([
        [chip("running", ATTEMPTS.running), ""],
        [chip("the result", ATTEMPTS.result), ""],
        [chip("output lost", ATTEMPTS.lost), ""],
        [chip("failed", ATTEMPTS.failed), ""],
        [chip("stopped", ATTEMPTS.stopped), ""],
      ]),
      counter &&
        section(
          "Counter of records",
          chips([
            chip(`the job's: ${counter.results}`, { color: "good" }),
            chip(`sum of all finished attempts: ${counter.attempts}`, { dashed: true }),
          ]),
        ),
      remoteReads !== undefined && section(`Inputs read over the network: ${remoteReads}`),
      frame.settings.storage !== "shared" && section("Map output on each disk", boxes(workers.map(disk))),
    ];
  },
  node({ id, view }) {
    if (id === COORDINATOR) return { color: "info", solid: true, role: plural(view.workers.length, "worker") };
    /** @type {Worker} */
    const { task, slow } = view;
    return { color: slow ? "warn" : task ? "info" : "idle", role: task ?? "idle", note: slow ? "slow" : undefined };
  },
  message: ({ kind }) => TONES[kind],
  tip: () => "press Play, and crash a worker after it has finished a map. Watch which tasks run again.",
};
