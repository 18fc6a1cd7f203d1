// A lock in ZooKeeper's tree: what each client believes, and what each server has.

import { box, boxes, chip, chips, nodeName, section } from "../drawing.js";

/** @typedef {{role: string, queue?: string[], sessions?: string[], value?: string}} View */
/** @typedef {Omit<import("../drawing.js").LabNode, "view"> & {view: View}} Server */
/** @typedef {{state: string, paused: boolean, server: number}} Client */

/** @type {Record<string, import("../drawing.js").Tone>} */
const TONES = { holding: "good", waiting: "info", expired: "bad", leader: "good", down: "bad" };

/** @param {[string, Client]} entry */
function client([name, { state, paused, server }]) {
  const belief = state === "holding" ? "believes that it holds the lock" : state;
  return box(`Client ${name}${paused ? ", paused" : ""}`, paused ? "warn" : (TONES[state] ?? "idle"), [
    chips([chip(belief, {}), chip(`server ${server}`, { dashed: true })]),
  ]);
}

/** @param {Server} node */
function server(node) {
  const { role, queue = [], sessions = [], value = "" } = node.view;
  const places = queue.map((owner, place) => chip(owner, { color: place === 0 ? "good" : "idle", solid: place === 0 }));
  return box([nodeName(node), `, ${role}`], TONES[role] ?? "idle", [
    section("Lock and queue", chips(places)),
    section("Sessions", chips(sessions.map((owner) => chip(owner, {})))),
    section("Last writer", chips(value ? [chip(value, {})] : [])),
  ]);
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Lock",
  draw: (frame) => [boxes(Object.entries(frame.overview).map(client)), boxes(frame.nodes.map(server))],
  tip: () => "pause the client that holds the lock, and let it write after its session has expired.",
};
