// Multicast: each member's delivery order, hold-back queue and gaps. A message has its sender's hue.

import { box, boxes, chip, chips, h } from "../drawing.js";
import { messageCounter } from "./traffic.js";

/**
 * @typedef {object} View
 * @property {string} role
 * @property {string[]} delivered
 * @property {number[]} senders of the delivered messages
 * @property {{text: string, sender: number, waits_for: string}[]} [held]
 * @property {{sender: number, packet: number}[]} [missing]
 * @property {number[]} [members]
 * @property {number} [nacks]
 */

/** @type {Record<string, string>} */
const WAITS = {
  "earlier-packet": "an earlier packet",
  cause: "its cause",
  "total-order": "the sequencer's order",
  "all-members": "all members",
};

/** @param {import("../drawing.js").LabNode} node */
function memberBox({ id, name, view }) {
  const { role, delivered, senders, held = [], missing = [], nacks = 0 } = /** @type {View} */ (view);
  const label = (/** @type {string} */ text) => h("small", null, text);
  const reasons = [...new Set(held.map((message) => WAITS[message.waits_for]))];
  return box(
    role === "member" ? name : `${name} (${role})`,
    id,
    label("Delivered, in order"),
    chips(
      delivered.map((text, index) => chip(`${index + 1}. ${text}`, { color: senders[index], solid: true })),
      { limit: 10 },
    ),
    label(held.length > 0 ? `Held back for ${reasons.join(" and ")}` : "Held back"),
    chips(
      held.map(({ text, sender }) => chip(text, { color: sender, dashed: true })),
      { limit: 10 },
    ),
    label(`Missing (NACKs:\u00a0${nacks})`),
    chips(
      missing.map(({ sender, packet }) => chip(`packet ${packet} of n${sender}`, { color: "bad", dashed: true })),
      { limit: 4 },
    ),
  );
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Deliveries and hold-back queues",
  draw: (frame) => [boxes(...frame.nodes.map(memberBox)), messageCounter(frame.overview.messages)],
  node(node) {
    const { role, held = [], members } = /** @type {View} */ (node.view);
    const note = held.length > 0 ? `${held.length} held back` : members && `view of ${members.length}`;
    return { color: node.id, solid: role === "sequencer", role, note };
  },
  message: ({ kind, from }) => (kind === "status" ? "idle" : kind === "nack" ? "bad" : kind === "data" ? from : "info"),
  tip: () => "send two messages, drop the first on its way to one member, and compare the four orders.",
};
