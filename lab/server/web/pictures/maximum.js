// Election by gossip: the highest claim that each node knows, and whom it follows.

import { nodeGrid } from "../drawing.js";
import { candidate, outcome } from "./election.js";
import { messageCounter } from "./traffic.js";

/** @typedef {{role: string, best?: number, leader?: number | null, epoch?: number | null}} View */

/** @type {import("../drawing.js").Picture} */
export default {
  title: "The highest known claim",
  draw: (frame) => [
    outcome(frame.overview),
    nodeGrid(frame.nodes, [
      ["Highest id known", ({ view }) => candidate(view.best, { dashed: true })],
      ["Its beat", ({ view }) => view.beat ?? "–"],
      ["Leader", ({ view }) => candidate(view.leader, { solid: view.role === "leading" })],
      ["Epoch", ({ view }) => view.epoch ?? "–"],
    ]),
    messageCounter(frame.overview.messages),
  ],
  node(node) {
    const { role, best, leader, epoch } = /** @type {View} */ (node.view);
    const note = epoch ? `epoch ${epoch}` : best ? `knows n${best}` : undefined;
    return { color: leader ?? best ?? "idle", solid: role === "leading", role, note };
  },
  message({ text }) {
    const owner = /\bn(\d+)/.exec(text);
    return owner ? Number(owner[1]) : "idle";
  },
  tip: () => "crash the leader, and watch its beat stand still. Then add loss, and see how little it matters.",
};
