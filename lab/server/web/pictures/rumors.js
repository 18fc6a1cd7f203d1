// Rumor mongering: which nodes spread the latest rumor, and which have lost interest.

import { drawSpread, steps } from "./spread.js";

/** @type {Record<string, import("../drawing.js").Color>} */
const COLORS = { infective: "warn", removed: "good" };

/** @type {import("../drawing.js").Picture} */
export default {
  title: "The spread of the latest rumor",
  draw: (frame) =>
    drawSpread(frame, "Select a node and start a rumor to see it spread.", [
      { name: "still spreading", color: "warn", points: steps(frame.overview.infective_curve) },
    ]),
  node: ({ view: { role } }) => ({ color: COLORS[role] ?? "idle", solid: role in COLORS, role }),
  message: ({ kind }) => (kind === "rumor" ? "warn" : "idle"),
  legend: [
    ["idle", "susceptible: has not heard it"],
    ["warn", "infective: spreads it"],
    ["good", "removed: knows it, is silent"],
  ],
  tip: () => "start a rumor, and compare residue and copies for k = 1 and k = 4, or for push and pull.",
};
