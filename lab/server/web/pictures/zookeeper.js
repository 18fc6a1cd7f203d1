// ZooKeeper's election: each server's history, its vote, and the servers known to share that vote.

import { chip, chips, nodeGrid } from "../drawing.js";
import { outcome } from "./election.js";
import { messageCounter } from "./traffic.js";

/**
 * @typedef {object} View
 * @property {string} role
 * @property {string} zxid
 * @property {number} [round]
 * @property {number | null} [vote]
 * @property {string} [vote_zxid]
 * @property {number[]} [supporters]
 * @property {boolean} [has_quorum]
 * @property {boolean} [is_observer]
 */

/** @param {View} view */
function ballot({ role, vote, vote_zxid: zxid, is_observer: isObserver }) {
  if (!vote) return isObserver ? "has no vote" : "–";
  return chip(`n${vote}\u00a0(${zxid})`, { color: vote, dashed: role === "looking", solid: role === "leading" });
}

/** @param {View} view */
function tally({ role, vote, supporters = [], has_quorum: hasQuorum }) {
  if (role !== "looking") return role.toUpperCase();
  return chips(supporters.map((id) => chip(`n${id}`, { color: vote ?? "idle", solid: hasQuorum })));
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Votes",
  draw: (frame) => [
    outcome(frame.overview),
    nodeGrid(frame.nodes, [
      ["Own zxid", ({ view }) => view.zxid],
      ["Round", ({ view }) => view.round ?? "–"],
      ["Votes for", ({ view }) => ballot(view)],
      ["Known to agree", ({ view }) => tally(view)],
    ]),
    messageCounter(frame.overview.messages),
  ],
  node(node, frame) {
    const { role, zxid, vote, supporters = [], is_observer: isObserver } = /** @type {View} */ (node.view);
    const voters = frame.nodes.length - Number(frame.settings.observers ?? 0);
    return {
      color: vote ?? "idle",
      solid: role === "leading",
      role: role.toUpperCase(),
      note: `zxid ${zxid}`,
      votes: role === "looking" && !isObserver ? [supporters.length, voters] : undefined,
    };
  },
  message({ text }) {
    const vote = /\bn(\d+)/.exec(text);
    return vote ? Number(vote[1]) : "idle";
  },
  tip: () => "add writes to the history of n1 until its zxid is the highest, and then crash the leader.",
};
