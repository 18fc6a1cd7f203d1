// The key-value service: the servers' logs, their stores and tables of duplicates, and the clients' requests.

import { chip, chips, hueOf, nodeGrid, section } from "../drawing.js";
import { labelOf } from "../frame.js";
import logs from "./logs.js";

/** @typedef {{client: number, text: string, sends: number, reply: string | null, is_wrong: boolean}} Request */

/** @param {Request} request @param {import("../drawing.js").Frame} frame */
function requestChip({ client, text, sends, reply, is_wrong: isWrong }, frame) {
  const result = reply === null ? "waits" : `→ ${reply}`;
  const notes = [sends > 1 && `sent ${sends} times`, isWrong && "not linearizable"].filter(Boolean).join(", ");
  const color = isWrong ? "bad" : reply === null ? "idle" : reply === "ErrNoSession" ? "warn" : "good";
  return chip(`${labelOf(frame, client)}: ${text} ${result}${notes && ` (${notes})`}`, {
    color,
    dashed: reply === null,
  });
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Logs, stores and requests",
  draw(frame, run) {
    const servers = frame.nodes.filter(({ view }) => view.store);
    /** @type {Request[]} */
    const requests = frame.overview.requests;
    return [
      nodeGrid(servers, [
        [
          "Store",
          ({ view }) =>
            chips(Object.entries(view.store).map(([key, value]) => chip(`${key} = ${value}`, { color: hueOf(value) }))),
        ],
        ["Table of duplicates", ({ view }) => chips(view.table.map((/** @type {string} */ row) => chip(row)))],
      ]),
      section(
        "Requests",
        chips(
          requests.map((request) => requestChip(request, frame)),
          { whenEmpty: "none yet", limit: 6 },
        ),
      ),
      section("Logs", logs.draw({ ...frame, nodes: servers }, run)),
    ];
  },
  node(node, frame) {
    if (node.view.store) return logs.node?.(node, frame) ?? {};
    return { color: node.view.request ? "info" : "idle", role: node.view.request ? "waiting" : "idle" };
  },
  message: ({ kind }) => (kind === "request" ? "info" : kind === "reply" ? "good" : undefined),
  tip: () => "wait for a leader, click a client and append a value. Drop the reply, and watch the retry reach the log.",
};
