// Ring elections: each node's successor, and the highest id that it has passed on.

import { nodeGrid } from "../drawing.js";
import { candidate, outcome } from "./election.js";
import { messageCounter } from "./traffic.js";

/** @typedef {{role: string, leader?: number, epoch?: number, best?: number | null}} View */

/** @type {import("../drawing.js").Picture} */
export default {
  title: "The ring and its tokens",
  draw: (frame) => [
    outcome(frame.overview),
    nodeGrid(frame.nodes, [
      ["Sends to", ({ view }) => (view.successor ? `n${view.successor}` : "–")],
      ["Highest id passed", ({ view }) => candidate(view.best, { dashed: true })],
      ["Leader", ({ view }) => candidate(view.leader, { solid: view.role === "leading" })],
    ]),
    messageCounter(frame.overview.messages),
  ],
  node(node) {
    const { role, leader, epoch, best } = /** @type {View} */ (node.view);
    const note = epoch ? `epoch ${epoch}` : best ? `passed n${best}` : undefined;
    return { color: leader ?? best ?? "idle", solid: role === "leading", role, note };
  },
  message({ kind, text }) {
    const owner = /\bn(\d+)/.exec(text);
    return owner && kind !== "receipt" ? Number(owner[1]) : "idle";
  },
  tip: () => "crash a node while it holds a token, or compare the message counts of the two algorithms.",
};
