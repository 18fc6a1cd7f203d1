// The space-time diagram: a line for each node, and an arrow for each message.
// Many steps happen at the same simulated time, so each step gets a column of the same width.

import { legend } from "./drawing.js";
import { formatClock, shortLabel } from "./frame.js";
import { h, svg } from "./kit.js";
import { messageClass } from "./stage.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */
/** @typedef {import("./frame.js").LabEvent} LabEvent */
/** @typedef {{x: (step: number) => number, y: (node: number | null | undefined) => number, right: number, bottom: number}} Scale */

const LEFT = 40;
const TOP = 10;
const COLUMN = 13;
/** The room after the last step, for messages in flight. */
const FUTURE = 26;
const TICK_GAP = 90;
/** The marks on a node's line, as paths around the origin. @type {Record<string, string>} */
const MARKS = {
  timer: "M0-4.5L4.5 0 0 4.5-4.5 0z",
  crash: "M-4-4h8v8h-8z",
  start: "M-4-4.5L4.5 0-4 4.5z",
  action: "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0",
  lost: "M-3.5-3.5l7 7m0-7l-7 7",
};

/** @param {Workbench} bench @param {number} height the room for all lines together, in pixels */
export function diagram(bench, height = 300) {
  const sample = (/** @type {string} */ type) =>
    svg("svg", { class: "sample", viewBox: "-6 -6 12 12" }, svg("path", { class: `mark ${type}`, d: MARKS[type] }));
  const key = legend([
    [sample("timer"), "timer"],
    [sample("action"), "request"],
    [sample("lost"), "lost"],
    [sample("crash"), "crash"],
    [sample("start"), "start"],
  ]);
  const title = h("h2", null, "Space-time diagram", h("small", null, "click a column to go back to it"));
  const drawing = h("div", { class: "diagram" }, bench.widths.diagram > 0 && draw(bench, height));
  return h("section", { class: "card diagram-card" }, title, drawing, key);
}

/** @param {Workbench} bench @param {number} height */
function draw(bench, height) {
  const { frame, player } = bench;
  const width = bench.widths.diagram;
  const lane = Math.max(Math.min(26, height / frame.nodes.length), 5);
  const steps = [...new Set(frame.events.map(({ step }) => step))].slice(-Math.floor((width - LEFT - FUTURE) / COLUMN));
  const rows = new Map(frame.nodes.map(({ id }, index) => [id, TOP + index * lane]));
  const bottom = TOP + (frame.nodes.length - 1) * lane + 10;
  const column = Math.min((width - LEFT - FUTURE) / Math.max(steps.length, 1), 2.5 * COLUMN);
  /** A step before the first column is at the left edge. @type {Scale} */
  const scale = {
    x: (step) => LEFT + (steps.indexOf(step) + 1) * column,
    y: (node) => rows.get(node ?? -1) ?? bottom,
    right: width,
    bottom,
  };
  const events = frame.events.filter(({ step }) => step >= (steps[0] ?? 0));
  const labelEvery = Math.ceil(15 / lane);
  const labels = frame.nodes.map(
    (node, index) => index % labelEvery === 0 && svg("text", { x: 0, y: scale.y(node.id) }, shortLabel(node)),
  );
  const marks = events
    .filter(({ type, node }) => MARKS[type] && type !== "lost" && node !== null)
    .map(({ type, step, node }) => mark(type, scale.x(step), scale.y(node), Math.min(lane / 12, 1)));
  const tickEvery = Math.ceil(TICK_GAP / column);
  const columns = steps.map((step, index) => {
    const isViolation = frame.invariants.some(({ broken }) => broken?.step === step);
    const x = scale.x(step);
    const text = frame.story.find((line) => line.step === step)?.text ?? "";
    const box = { x: x - column / 2, width: column, height: bottom, onclick: () => player.jump(`goto ${step}`) };
    const hasTick = index % tickEvery === 0 && x + 60 < width;
    return svg(
      "g",
      null,
      svg(
        "rect",
        { class: isViolation ? "step violation" : "step", ...box },
        svg("title", null, `Step ${step}: ${text}`),
      ),
      hasTick &&
        svg("text", { x: x - 3, y: bottom + 10 }, formatClock(events.find((event) => event.step === step)?.time ?? 0)),
    );
  });
  return svg(
    "svg",
    {
      viewBox: `0 0 ${width} ${bottom + 18}`,
      height: bottom + 18,
      role: "img",
      "aria-label": "The last steps on each node",
    },
    [columns, lifelines(frame, events, scale), labels, arrows(bench, events, scale), marks].map((layer) =>
      svg("g", null, layer),
    ),
  );
}

/** @param {string} type @param {number} x @param {number} y */
function mark(type, x, y, size = 1) {
  return svg("path", { class: `mark ${type}`, d: MARKS[type], transform: `translate(${x} ${y}) scale(${size})` });
}

/** A line is dotted while its node is down. @param {import("./frame.js").Frame} frame @param {LabEvent[]} events @param {Scale} scale */
function lifelines(frame, events, { x, y, right }) {
  return frame.nodes.flatMap(({ id, up }) => {
    const changes = events.filter(({ node, type }) => node === id && (type === "crash" || type === "start"));
    const ends = [
      ...changes.map(({ step, type }) => ({ at: x(step), wasUp: type === "crash" })),
      { at: right, wasUp: up },
    ];
    return ends.map(({ at, wasUp }, index) =>
      svg("path", { class: wasUp ? "life" : "life down", d: `M${ends[index - 1]?.at ?? LEFT} ${y(id)}H${at}` }),
    );
  });
}

/** @param {Workbench} bench @param {LabEvent[]} events @param {Scale} scale */
function arrows(bench, events, { x, y, right }) {
  const sends = new Map(events.filter(({ type }) => type === "send").map(({ message, step }) => [message, x(step)]));
  /** @param {import("./frame.js").Message} message @param {number} endX @param {string} type */
  const arrow = (message, endX, type) => {
    const [startX, startY] = [sends.get(message.id) ?? LEFT, y(message.from)];
    const endY = startY + (y(message.to) - startY) * (type === "receive" ? 1 : 0.7);
    const degrees = (Math.atan2(endY - startY, endX - startX) * 180) / Math.PI;
    const head = { class: "head", d: "M0 0l-6 2.5v-5z", transform: `translate(${endX} ${endY}) rotate(${degrees})` };
    return svg(
      "g",
      { class: `flight ${type} ${messageClass(bench, message)}` },
      svg("path", { d: `M${startX} ${startY}L${endX} ${endY}` }),
      type === "lost" ? mark("lost", endX, endY) : svg("path", head),
    );
  };
  const ended = events
    .filter(({ type }) => type === "receive" || type === "lost")
    .map(({ message: id = "", peer: from = -1, node, kind = "", text, time, step, type }) =>
      arrow({ id, from, to: node ?? -1, kind, text, sent: time, due: time, delayed: false }, x(step), type),
    );
  const last = x(events.at(-1)?.step ?? -1);
  const flying = bench.frame.messages.map((message) => arrow(message, Math.min(last + FUTURE, right - 2), "flying"));
  return [...ended, ...flying];
}
