// Redis Cluster's failover: each node's writes, suspicions and votes, grouped by shard.

import { chip, chips, nodeGrid, notice } from "../drawing.js";
import { messageCounter } from "./traffic.js";

/**
 * @typedef {object} View
 * @property {string} role
 * @property {number} shard
 * @property {number[]} writes
 * @property {number} [configEpoch]
 * @property {number} [rank]
 * @property {number[]} [votes]
 * @property {number} [lastVoteEpoch]
 * @property {number[]} [suspects]
 * @property {number[]} [failed]
 */

const SHARDS = ["A", "B", "C"];

/** @type {Record<string, string>} */
const ROLES = {
  leading: "primary",
  returning: "no majority",
  stopping: "handing over",
  following: "replica",
  orphaned: "waiting",
  standing: "candidate",
  down: "down",
};

/** The node's part in the election. @param {View} view */
function election({ rank, votes, lastVoteEpoch: voted, suspects = [], failed = [] }) {
  const doubted = suspects.filter((id) => !failed.includes(id));
  return chips([
    ...doubted.map((id) => chip(`PFAIL n${id}`, { color: "warn", title: "Suspected by this node" })),
    ...failed.map((id) => chip(`FAIL n${id}`, { color: "bad", title: "Suspected by a majority of the primaries" })),
    ...(rank === undefined ? [] : [chip(`rank ${rank}`, { dashed: true, title: "Replicas that have more data" })]),
    ...(votes ? [chip(`${votes.length} of ${SHARDS.length} votes`, { color: "info", dashed: true })] : []),
    ...(voted ? [chip(`voted in ${voted}`, { color: "info", title: "The epoch of the last vote" })] : []),
  ]);
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Shards and votes",
  draw(frame) {
    /** @type {number[]} */
    const lost = frame.overview.lost;
    /** @param {View} view */
    const writes = ({ writes, shard }) =>
      writes.map((number) => chip(number, lost.includes(number) ? { color: "bad", struck: true } : { color: shard }));
    const byShard = [...frame.nodes].sort((one, other) => one.view.shard - other.view.shard);
    return [
      lost.length > 0 && notice("bad", `Acknowledged and lost: write ${lost.join(", ")}.`),
      nodeGrid(byShard, [
        [
          "Shard",
          ({ view }) =>
            chip(`${SHARDS[view.shard]}\u00a0${ROLES[view.role]}`, {
              color: view.shard,
              solid: view.role === "leading",
            }),
        ],
        ["Writes", ({ view }) => chips(writes(view), { limit: 6 })],
        ["Election", ({ view }) => election(view)],
      ]),
      messageCounter(frame.overview.messages),
    ];
  },
  node(node) {
    const { role, shard, configEpoch, votes } = /** @type {View} */ (node.view);
    return {
      color: shard,
      solid: role === "leading",
      role: `${SHARDS[shard]} ${ROLES[role]}`,
      note: configEpoch ? `configEpoch ${configEpoch}` : undefined,
      votes: votes && [votes.length, SHARDS.length],
    };
  },
  message: ({ kind }) => (kind === "heartbeat" ? "idle" : undefined),
  tip: () => "write to n1 and crash it. Then crash two primaries at once, and see why no replica takes over.",
};
