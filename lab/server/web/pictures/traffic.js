// The message counter that the pictures of elections, gossip and multicast share.

import { chip, chips, formatCount, section } from "../drawing.js";

/**
 * @typedef {object} Traffic
 * @property {number} total without the overhead
 * @property {Record<string, number>} kinds
 * @property {Record<string, number>} overhead heartbeats and acknowledgements
 */

/** @param {Traffic} traffic */
export function messageCounter({ total, kinds, overhead }) {
  const counted = Object.entries(kinds).map(([kind, count]) =>
    chip(`${kind} ${formatCount(count)}`, { color: "info" }),
  );
  const uncounted = Object.entries(overhead).map(([kind, count]) =>
    chip(`${kind} ${formatCount(count)} (not counted)`, { dashed: true }),
  );
  return section(`Messages sent: ${formatCount(total)}`, chips([...counted, ...uncounted], { whenEmpty: "None yet" }));
}
