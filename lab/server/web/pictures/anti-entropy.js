// Direct mail and anti-entropy: which nodes have the latest write.

import { drawSpread } from "./spread.js";

/** @typedef {{role: string, value?: string | null, certificates?: number, dormant?: number, mail?: number}} View */

/** @type {import("../drawing.js").Picture} */
export default {
  title: "The spread of the latest write",
  draw: (frame) => drawSpread(frame, "Select a node and write a value to see it spread."),
  node(node) {
    const { role, value, certificates, dormant, mail } = /** @type {View} */ (node.view);
    const isInformed = role === "informed";
    return {
      color: isInformed ? "good" : value ? "warn" : "idle",
      solid: isInformed,
      role: value?.slice(0, 14) ?? "no value",
      note: certificates ? "certificate" : dormant ? "dormant" : mail ? `${mail} queued` : undefined,
    };
  },
  message: ({ kind }) => (kind === "mail" || kind === "update" ? "good" : "idle"),
  legend: [
    ["good", "has the latest write"],
    ["warn", "has an older value"],
    ["idle", "has nothing"],
  ],
  tip: () => "write a value, and compare the curves of push and pull. Then choose mail, and add loss.",
};
