// MongoDB's election: each member's priority, its vote, and how far its log reaches.

import { chip, nodeGrid } from "../drawing.js";
import { candidate, outcome } from "./election.js";
import { messageCounter } from "./traffic.js";

/** @typedef {{role: string, epoch: number, priority: number | null, leader: number | null, votes: number[], voters: number[]}} View */

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Priorities and votes",
  draw(frame) {
    const highest = Math.max(...frame.nodes.map(({ view }) => view.priority ?? 0));
    const longest = Math.max(...frame.nodes.map(({ view }) => view.last));
    /** @param {View} view */
    const priority = ({ priority }) =>
      priority === 0
        ? chip("0:\u00a0never", { dashed: true })
        : chip(priority ?? "?", { color: "info", solid: priority === highest });
    return [
      outcome(frame.overview),
      nodeGrid(frame.nodes, [
        ["Priority", ({ view }) => priority(view)],
        [
          "Log",
          ({ view }) =>
            view.last < longest ? chip(`${longest - view.last}\u00a0behind`, { color: "warn" }) : "current",
        ],
        ["Term", ({ view }) => view.epoch],
        ["Voted for", ({ view }) => candidate(view.vote, { solid: view.role === "leader" })],
      ]),
      messageCounter(frame.overview.messages),
    ];
  },
  node(node) {
    const { role, priority, leader, votes, voters } = /** @type {View} */ (node.view);
    return {
      color: leader ?? "idle",
      solid: role === "leader",
      role,
      note: `priority ${priority ?? "?"}`,
      votes: role === "candidate" ? [votes.length, voters.length] : undefined,
    };
  },
  message: ({ kind }) => (kind === "heartbeat" ? "idle" : undefined),
  tip: () => "press Play and wait for n3 to take over. Then raise the priority of another member, or crash n3.",
};
