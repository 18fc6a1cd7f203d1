// Parts that the pictures of all elections share. Each node has the hue of its id.

import { chip, figures, formatCount } from "../drawing.js";

/** @typedef {{leaders: number[], messages: import("./traffic.js").Traffic}} Overview */

/** A node as a candidate or leader. @param {number | null | undefined} id @param {import("../drawing.js").ChipStyle} style */
export function candidate(id, style = {}) {
  return id ? chip(`n${id}`, { color: id, ...style }) : "–";
}

/** The nodes that believe that they lead, and the cost so far. @param {Overview} overview */
export function outcome({ leaders, messages }) {
  const names = leaders.map((id) => `n${id}`).join(", ") || "none";
  const tone = leaders.length === 1 ? "good" : leaders.length === 0 ? "warn" : "bad";
  return figures([
    [leaders.length > 1 ? "Leaders at once" : "Leader", names, tone],
    ["Messages", formatCount(messages.total)],
  ]);
}
