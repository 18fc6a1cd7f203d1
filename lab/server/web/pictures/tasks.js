// The cluster manager: what runs on each machine, what the master knows, and what each scheduler was told.

import { box, boxes, chip, chips, grid, h, hueOf, legend, meter, nodeName, notice, section } from "../drawing.js";

/** @typedef {import("../drawing.js").Frame} Frame */
/** @typedef {import("../drawing.js").LabNode} LabNode */
/** @typedef {{name: string, framework: string, cpus: number}} Task */
/** @typedef {{node: number, standing: string, tasks: Task[], offers: {framework: string, cpus: number}[]}} Known */
/** @typedef {{name: string, master: number | null, schedulers: string[], tasks: {name: string, state: string}[]}} Framework */
/** @typedef {{framework: string, cpus_percent: number, memory_percent: number}} Share */

/** @type {Record<string, import("../drawing.js").Tone>} */
const STATES = { running: "good", unreachable: "warn", gone: "bad", failed: "bad", dropped: "bad", error: "bad" };
/** @type {Record<string, string>} */
const STANDINGS = { awaited: "waits for its report", disconnected: "disconnected", unreachable: "unreachable" };
/** @type {Record<string, import("../drawing.js").Color>} */
const MESSAGES = {
  ping: "idle",
  pong: "idle",
  offer: 4,
  accept: "info",
  launch: "info",
  report: "good",
  update: "good",
};

/** @param {number} count */
function cpus(count) {
  return `${count}\u00a0CPU${count === 1 ? "" : "s"}`;
}

/** @param {Task} task */
function taskChip(task) {
  return chip(`${task.name}, ${cpus(task.cpus)}`, { color: hueOf(task.framework) + 3, solid: true });
}

/** @param {LabNode} node @param {Known[] | undefined} agents as the leading master knows them */
function row(node, agents) {
  /** @type {{cpus: number, tasks: Task[]}} */
  const { cpus: total, tasks } = node.view;
  const used = tasks.reduce((sum, task) => sum + task.cpus, 0);
  const load = h("small", { class: used > total && "toned bad" }, `${used} of ${total} CPUs`);
  const known = agents?.find((agent) => agent.node === node.id);
  const standing = known && STANDINGS[known.standing];
  const items = [
    ...(known?.tasks.map(taskChip) ?? []),
    ...(known?.offers.map(({ framework, cpus: count }) =>
      chip(`offers ${count > 0 ? cpus(count) : "memory"} to ${framework}`, { color: 4, dashed: true }),
    ) ?? []),
    ...(standing ? [chip(standing, { color: "warn" })] : []),
  ];
  const whenEmpty = agents && !known ? "not registered" : "–";
  return [[h("div", null, nodeName(node)), load], chips(tasks.map(taskChip)), chips(items, { whenEmpty })];
}

/** @param {Framework} framework @param {Share | undefined} share shown if frameworks compete */
function scheduler({ name, master, schedulers, tasks }, share) {
  const items = tasks.map(({ name, state }) => chip(`${name} ${state}`, { color: STATES[state] }));
  const meters = share && [
    meter(share.cpus_percent / 100, `${share.cpus_percent} % of all CPUs`),
    meter(share.memory_percent / 100, `${share.memory_percent} % of all memory`),
  ];
  const title = `Framework ${name}${master === null ? ", without a master" : ""}`;
  const processes = schedulers.map((state, index) =>
    chip(`scheduler ${index + 1}: ${state}`, { dashed: state !== "active", struck: state === "dead" }),
  );
  return box(
    title,
    hueOf(name) + 3,
    chips(items, { whenEmpty: "no tasks" }),
    processes.length > 1 && chips(processes),
    meters,
  );
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Resources",
  draw(frame) {
    /** @type {{leader: number | null, shares: Share[], rollout: string | null, version: number, listed: number}} */
    const { leader, shares, rollout, version, listed } = frame.overview;
    const master = frame.nodes.find(({ id }) => id === leader);
    const rows = frame.nodes.filter(({ view }) => view.cpus).map((node) => row(node, master?.view.agents));
    /** @type {Framework[]} */
    const frameworks = frame.nodes.flatMap(({ view }) => view.frameworks ?? []);
    const schedulers = frameworks.map((framework, index) =>
      scheduler(framework, shares.length > 1 ? shares[index] : undefined),
    );
    return [
      grid(["Machine", "Really runs", `As ${master?.label ?? "the master"} knows it`], rows),
      legend([
        [chip("task", { color: hueOf("f0") + 3, solid: true }), "uses resources"],
        [chip("offer", { color: 4, dashed: true }), "reserves them until it is answered"],
      ]),
      !master && notice("warn", "No master leads. Tasks keep running, but nothing is offered."),
      rollout !== null &&
        section("The app web", chips([chip(`version ${version}: ${rollout}`), chip(`${listed} listed`, {})])),
      schedulers.length > 0 && section("As the scheduler knows it", boxes(schedulers)),
    ];
  },
  node({ view }) {
    if (view.cpus) return { color: view.tasks.length > 0 ? "good" : "idle", role: `${view.tasks.length} running` };
    if (view.frameworks) return { color: 5, role: view.frameworks[0]?.master ? "subscribed" : "no master" };
    return { color: view.role === "leader" ? "info" : "idle", solid: view.role === "leader", role: view.role };
  },
  message: ({ kind }) => MESSAGES[kind],
  tip: () => "play until the offers arrive, click an agent and accept its offer. Then crash the leading master.",
};
