// The bully algorithm: whom each node follows, or what it waits for.

import { nodeGrid } from "../drawing.js";
import { candidate, outcome } from "./election.js";
import { messageCounter } from "./traffic.js";

/** @typedef {{role: string, leader?: number, epoch?: number}} View */

/** @type {Record<string, string>} */
const STATES = {
  asking: "waits for an OK",
  yielding: "got an OK, yields",
  following: "follows",
  leading: "leads",
  down: "down",
};

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Who follows whom",
  draw: (frame) => [
    outcome(frame.overview),
    nodeGrid(frame.nodes, [
      ["State", ({ view }) => STATES[view.role]],
      ["Leader", ({ view }) => candidate(view.leader, { solid: view.role === "leading" })],
      ["Epoch", ({ view }) => view.epoch ?? "–"],
    ]),
    messageCounter(frame.overview.messages),
  ],
  node(node) {
    const { role, leader, epoch } = /** @type {View} */ (node.view);
    return { color: leader ?? "idle", solid: role === "leading", role, note: epoch ? `epoch ${epoch}` : undefined };
  },
  message: ({ kind }) => (kind === "heartbeat" ? "idle" : undefined),
  tip: () => "crash the leader and count the messages. Then partition the network, and count the leaders.",
};
