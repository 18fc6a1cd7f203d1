// The spread of one update: the residue, the traffic, and the curve of informed nodes.

import { curve, figures, notice } from "../drawing.js";
import { messageCounter } from "./traffic.js";

/**
 * @typedef {object} Update
 * @property {number} running
 * @property {number} informed
 * @property {number} residue running nodes without the update
 * @property {number} copies messages that carried the update
 * @property {number} last_change the round in which the last node was informed
 * @property {[round: number, informed: number][]} curve
 */

/** Turns the changes of a count into a staircase. @param {[number, number][]} points @returns {[number, number][]} */
export function steps(points) {
  return points.flatMap(
    ([x, y], index) =>
      /** @type {[number, number][]} */ ([
        [x, points[index - 1]?.[1] ?? y],
        [x, y],
      ]),
  );
}

/**
 * @param {import("../drawing.js").Frame} frame
 * @param {string} hint shown until there is an update
 * @param {Parameters<typeof curve>[0]} moreSeries
 */
export function drawSpread(frame, hint, moreSeries = []) {
  /** @type {Update | null} */
  const update = frame.overview.update;
  if (!update) return [notice("info", hint), messageCounter(frame.overview.messages)];
  const { running, informed, residue, copies } = update;
  const rounds = Math.ceil(update.curve.at(-1)?.[0] ?? 0);
  return [
    figures([
      ["Informed", `${informed} of ${running}`],
      ["Residue", `${Math.round((100 * residue) / Math.max(running, 1))}%`, residue > 0 ? "warn" : "good"],
      ["Copies/node", (copies / frame.nodes.length).toFixed(1)],
      ["Rounds", update.last_change.toFixed(1)],
    ]),
    curve([{ name: "informed nodes", color: "good", points: steps(update.curve) }, ...moreSeries], {
      xLabel: "rounds",
      xMax: Math.max(rounds, 10),
      yMax: frame.nodes.length,
    }),
    messageCounter(frame.overview.messages),
  ];
}
