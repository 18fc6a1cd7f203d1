// The file system: each server's copies, the master's record of each chunk, and the client's requests.

import { chip, chips, grid, h, legend, nodeName, notice, section } from "../drawing.js";

/** @typedef {import("../drawing.js").LabNode} LabNode */
/** @typedef {{state: "current" | "stale" | "damaged" | "missing" | "unlisted", value: string | null, prepared: string | null}} Copy */
/** @typedef {{version: number, holders: number[], lease: {number: number, chain: number[]} | null}} Chunk */
/** @typedef {{servers_up: number[], chunks: Record<string, Chunk>}} Master */
/** @typedef {{kind: string, chunk: string, value: string | null, outcome: string, error: string | null}} Request */

/** @type {Record<string, import("../drawing.js").Color>} */
const MESSAGES = {
  heartbeat: "idle",
  audit: "idle",
  refused: "bad",
  ok: "good",
  committed: "good",
  lease: 5,
  granted: 5,
};

/** The values are words with different first letters. @param {string} value */
function hue(value) {
  return value.charCodeAt(0);
}

/** @param {LabNode} server @param {Copy | undefined} copy @param {Chunk} chunk */
function cell(server, copy, { lease }) {
  const items = [];
  if (copy?.value) {
    const isCurrent = copy.state === "current";
    items.push(chip(copy.value, { color: hue(copy.value), solid: isCurrent && server.up, struck: !isCurrent }));
  }
  if (copy && copy.state !== "current" && (copy.value || !copy.prepared)) {
    items.push(chip(copy.state, { color: copy.state === "unlisted" ? "idle" : "bad" }));
  }
  if (copy?.prepared) items.push(chip(copy.prepared, { color: hue(copy.prepared), dashed: true }));
  if (lease?.chain[0] === server.id) items.push(chip("primary", { color: "info" }));
  return chips(items);
}

/** @param {Chunk} chunk */
function record({ version, holders, lease }) {
  const lines = [`version ${version}`, `on ${holders.join(", ")}`, lease ? `lease ${lease.number}` : "no lease"];
  return lines.map((line) => h("div", null, line));
}

/** @param {Request[]} requests */
function client(requests) {
  const items = requests.map(({ kind, chunk, value, outcome }) => {
    const text = kind === "write" ? `write ${value} to ${chunk}` : `read ${chunk}${value ? `: ${value}` : ""}`;
    return chip(text, {
      color: outcome === "done" ? "good" : outcome === "failed" ? "bad" : "idle",
      dashed: outcome === "pending",
    });
  });
  const error = requests.at(-1)?.error;
  return [section("The client's requests", chips(items, { whenEmpty: "none yet" })), error && notice("warn", error)];
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Chunks and leases",
  draw(frame) {
    const masterNode = frame.nodes.find(({ view }) => view.chunks);
    if (!masterNode) return null;
    /** @type {Master} */
    const master = masterNode.view;
    const chunks = Object.entries(master.chunks);
    const servers = frame.nodes.filter(({ view }) => view.copies);
    const rows = servers.map((server) => [
      [h("div", null, nodeName(server)), !master.servers_up.includes(server.id) && h("small", null, "counts as down")],
      ...chunks.map(([name, chunk]) => cell(server, server.view.copies[name], chunk)),
    ]);
    const own = [nodeName(masterNode), ...chunks.map(([, chunk]) => record(chunk))];
    return [
      grid(["Disk of", ...chunks.map(([name]) => `Chunk ${name}`)], [own, ...rows]),
      legend([
        [chip("apple", { color: hue("apple"), solid: true }), "committed"],
        [chip("cherry", { color: hue("cherry"), dashed: true }), "prepared, but not committed"],
        [chip("primary", { color: "info" }), "has the lease"],
      ]),
      client(frame.nodes.flatMap(({ view }) => view.requests ?? [])),
    ];
  },
  node({ id, view }, frame) {
    if (view.chunks) return { color: "info", solid: true, role: `epoch ${view.epoch}` };
    if (view.requests) return { role: view.requests.at(-1)?.outcome === "pending" ? "waiting" : "idle" };
    /** @type {[string, Chunk][]} */
    const chunks = frame.nodes.flatMap((node) => Object.entries(node.view.chunks ?? {}));
    const names = (/** @type {(chunk: Chunk) => boolean} */ test) =>
      chunks.flatMap(([name, chunk]) => (test(chunk) ? name : [])).join(" ");
    const held = names(({ holders }) => holders.includes(id));
    const leased = names(({ lease }) => lease?.chain[0] === id);
    return {
      color: leased ? "info" : "idle",
      role: held ? `holds ${held}` : "empty",
      note: leased ? `primary ${leased}` : undefined,
    };
  },
  message: ({ kind }) => MESSAGES[kind],
  tip: () => "damage the disk of server 2, and read chunk A. Then keep playing until the copy is repaired.",
};
