// The tunable store: each copy of the key, and the copies that each request counted.

import { box, boxes, chip, chips, grid, h, hueOf, legend, nodeName, notice, section } from "../drawing.js";

/** @typedef {import("../drawing.js").Frame} Frame */
/** @typedef {Omit<import("../drawing.js").LabNode, "view"> & {view: {values: string[], hints: number}}} StoreNode */
/**
 * @typedef {object} Request
 * @property {"read" | "write"} kind
 * @property {number} node the coordinator
 * @property {number} quorum
 * @property {string[]} values
 * @property {number[]} counted the nodes whose answers made up the quorum
 * @property {"pending" | "acknowledged" | "current" | "stale" | "refused" | "unknown"} outcome
 * @property {string | null} error
 */
/** @typedef {{n: number, w: number, r: number, requests: Request[]}} Overview */

/** @type {Record<Request["outcome"], import("../drawing.js").Tone>} */
const TONES = {
  pending: "idle",
  acknowledged: "good",
  current: "good",
  stale: "bad",
  refused: "warn",
  unknown: "warn",
};
/** @type {Record<string, import("../drawing.js").Color>} */
const MESSAGES = { hello: "idle", repair: "idle", refused: "bad", write: 4, stored: 4, read: 1, copy: 1 };

/** @type {import("../drawing.js").ChipStyle} */
const COUNTED = { color: "info", solid: true };

/** @param {Overview} overview */
function overlap({ n, w, r }) {
  if (Math.max(w, r) > n) return notice("bad", `W and R can be at most N, which is ${n}.`);
  return w + r > n
    ? notice("good", h("strong", null, `W + R > N: ${w} + ${r} > ${n}. `), "Every read meets a copy of the last write.")
    : notice(
        "warn",
        h("strong", null, `W + R ≤ N: ${w} + ${r} ≤ ${n}. `),
        "A read can miss all copies of the last write.",
      );
}

/** @param {StoreNode} node */
function copy(node) {
  const { values, hints } = node.view;
  const items = values.map((value) => chip(value, { color: hueOf(value), solid: node.up }));
  const hint = hints > 0 ? [chip("hint", { dashed: true, title: "A write that another node has missed" })] : [];
  return box(nodeName(node), "idle", chips([...items, ...hint]));
}

/** @param {Request} request @param {Frame} frame */
function row({ kind, node, quorum, values, counted, outcome, error }, frame) {
  const name = kind === "write" ? `Write ${values[0]}` : "Read";
  const size = `${kind === "write" ? "W" : "R"} = ${quorum}, at n${node}`;
  const marks = frame.nodes.map(({ id, label }) => chip(label, counted.includes(id) ? COUNTED : {}));
  const result = kind === "read" && values.length > 0 ? `${values.join(" | ")}, ${outcome}` : outcome;
  const style = { color: TONES[outcome], dashed: outcome === "pending", title: error ?? undefined };
  return [[h("div", null, name), h("small", null, size)], chips(marks), chip(result, style)];
}

/** @type {import("../drawing.js").Picture} */
export default {
  settings: ["n"],
  title: "Copies and quorums",
  draw(frame) {
    /** @type {Overview} */
    const overview = frame.overview;
    const rows = overview.requests.map((request) => row(request, frame));
    const error = overview.requests.at(-1)?.error;
    /** @type {[Node, string][]} */
    const key = [[chip("n1", COUNTED), "answered in time to count"]];
    if (overview.requests.some(({ outcome }) => outcome === "current")) {
      key.push([chip("current", { color: TONES.current }), "missed no write that was acknowledged before it began"]);
    }
    return [
      overlap(overview),
      section("The key x on each disk", boxes(frame.nodes.map(copy))),
      rows.length > 0 && grid(["Request", "Quorum", "Result"], rows),
      rows.length > 0 && legend(key),
      error && notice("warn", error),
    ];
  },
  node: (/** @type {StoreNode} */ { view: { values } }) => ({
    color: hueOf(values.at(-1) ?? ""),
    role: `x = ${values.length > 2 ? `${values.length} values` : values.join(" | ")}`,
  }),
  message: ({ kind }) => MESSAGES[kind],
  tip: () =>
    "get a stale read. Set W and R to 1. Click n3 and isolate it. Click n1, write, and press Play. " +
    "Once the write is acknowledged, click n3 and read.",
};
