// SWIM: for each doubted member, what every other member believes about it.

import { chip, chips, figures, legend, notice, section } from "../drawing.js";
import { messageCounter } from "./traffic.js";

/** The nodes that list `node` in each state. @typedef {{node: number, suspect: number[], dead: number[], left: number[]}} Doubt */
/** @typedef {{role: string, incarnation?: number, suspects?: number[], dead?: number[]}} View */

/** Maximum number of doubted members that are drawn, the most widely doubted first. */
const SHOWN = 3;

/** @param {Doubt} doubt */
const doubters = ({ suspect, dead, left }) => suspect.length + dead.length + left.length;

/** @param {import("../drawing.js").Frame} frame @param {Doubt} doubt */
function beliefs(frame, { node, suspect, dead, left }) {
  const others = frame.nodes.filter(({ id, up }) => up && id !== node);
  /** @param {number} id @returns {import("../drawing.js").ChipStyle} */
  const style = (id) => {
    if (dead.includes(id)) return { color: "bad", solid: true };
    if (suspect.includes(id)) return { color: "warn", solid: true };
    return left.includes(id) ? { struck: true } : {};
  };
  const isUp = frame.nodes.some(({ id, up }) => up && id === node);
  return section(
    `What the others believe about n${node}, which is ${isUp ? "running" : "down"}`,
    chips(
      others.map(({ id, name }) => chip(name, style(id))),
      { limit: others.length },
    ),
  );
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Who suspects whom",
  draw(frame) {
    /** @type {Doubt[]} */
    const doubts = [...frame.overview.doubts].sort((one, other) => doubters(other) - doubters(one));
    const sum = (/** @type {"suspect" | "dead"} */ state) =>
      doubts.reduce((all, doubt) => all + doubt[state].length, 0);
    return [
      figures([
        ["In doubt", doubts.length],
        ["Suspicions", sum("suspect"), sum("suspect") > 0 ? "warn" : "idle"],
        ["Declared dead", sum("dead"), sum("dead") > 0 ? "bad" : "idle"],
      ]),
      doubts.length === 0 && notice("info", "Nobody is suspected. Crash or pause a node to see it found."),
      doubts.slice(0, SHOWN).map((doubt) => beliefs(frame, doubt)),
      doubts.length > 0 &&
        legend([
          [chip("n"), "alive"],
          [chip("n", { color: "warn", solid: true }), "suspect"],
          [chip("n", { color: "bad", solid: true }), "dead"],
          [chip("n", { struck: true }), "left"],
        ]),
      messageCounter(frame.overview.messages),
    ];
  },
  node(node) {
    const { role, incarnation, suspects = [], dead = [] } = /** @type {View} */ (node.view);
    const note = incarnation === undefined ? undefined : `incarnation ${incarnation}`;
    if (suspects.length > 0) return { color: "warn", solid: true, role: `suspects n${suspects[0]}`, note };
    return dead.length > 0 ? { color: "bad", role: `n${dead[0]} is dead`, note } : { color: "idle", role, note };
  },
  message: ({ kind }) => (kind === "gossip" ? "warn" : kind === "ping-req" || kind === "nack" ? "info" : "idle"),
  legend: [
    ["idle", "believes all alive"],
    ["warn", "suspects a member"],
    ["bad", "has declared one dead"],
  ],
  tip: () => "crash a member and follow the suspicion. Then pause one, and resume it once it is suspected.",
};
