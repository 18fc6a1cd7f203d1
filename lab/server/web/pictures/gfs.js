// GFS: each replica of each chunk, the master's files and locks, and the clients' requests.

import { chip, chips, grid, hueOf, nodeName, section } from "../drawing.js";

/** @typedef {import("../drawing.js").LabNode} LabNode */
/** @typedef {{request: string, has_locks: boolean, read: string[], write: string[]}} Request */
/** @typedef {Record<string, number[]>} Lists */
/** @typedef {{files: Lists, locations: Lists, leases: Record<string, number>, requests: Request[]}} Master */

/** @param {string[]} cells */
function replica(cells = []) {
  const style = (/** @type {string} */ cell, /** @type {number} */ index) => {
    if (cell === "(hole)") return { color: /** @type {const} */ ("bad"), dashed: true };
    if (cell === "(padding)") return { dashed: true };
    // The second unit of a long value has the hue of the first.
    return { color: hueOf(cell === "…" ? (cells[index - 1] ?? "") : cell), solid: true };
  };
  return chips(
    cells.map((cell, index) => chip(cell, style(cell, index))),
    { whenEmpty: "empty" },
  );
}

/** @param {Master} master @param {LabNode[]} servers */
function replicas({ files, leases }, servers) {
  // A chunk that is being copied is on the servers before it is in a file.
  const stored = servers.flatMap(({ view }) => Object.keys(view.chunks).map(Number));
  const handles = [...new Set([...Object.values(files).flat(), ...stored])].sort((a, b) => a - b);
  const rows = handles.map((handle) => [
    `Chunk ${handle}`,
    ...servers.map(({ id, view }) => [
      replica(view.chunks[handle]),
      leases[handle] === id && chips([chip("primary", { color: "info" })]),
    ]),
  ]);
  const buffers = servers.map(({ view }) =>
    chips(view.buffer.map((/** @type {string} */ value) => chip(value, { color: hueOf(value), dashed: true }))),
  );
  return grid(["Replicas", ...servers.map(nodeName)], [...rows, ["Buffer", ...buffers]]);
}

/** @param {Request} request */
function locks({ request, has_locks: hasLocks, read, write }) {
  const paths = (/** @type {string[]} */ names) =>
    chips(names.map((name) => chip(name, { color: hasLocks ? "info" : "warn", dashed: !hasLocks })));
  return [`${request.split(" ")[0]}${hasLocks ? "" : " waits"}`, paths(read), paths(write)];
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Replicas, files and locks",
  draw(frame) {
    /** @type {Master} */
    const master = frame.nodes.find(({ view }) => view.files)?.view;
    const files = Object.entries(master.files).map(([path, handles]) =>
      chip(`${path}: ${handles.length > 0 ? `chunk ${handles.join(", ")}` : "empty"}`),
    );
    const locations = Object.entries(master.locations).map(([handle, servers]) =>
      chip(`chunk ${handle}: server ${servers.join(", ")}`),
    );
    const requests = frame.nodes
      .filter(({ view }) => view.request)
      .map(({ label, view }) =>
        chip(`${label}: ${view.request}${view.result ? `: ${view.result}` : ""}`, { dashed: !view.result }),
      );
    return [
      replicas(
        master,
        frame.nodes.filter(({ view }) => view.chunks),
      ),
      section("Files at the master", chips(files)),
      section("Locations, only in the master's memory", chips(locations, { whenEmpty: "none known" })),
      master.requests.length > 0 && grid(["Request", "Read locks", "Write locks"], master.requests.map(locks)),
      section("Clients", chips(requests, { whenEmpty: "no request yet" })),
    ];
  },
  node({ id, view }, frame) {
    if (view.files) return { color: "info", solid: true, role: "" };
    if (!view.chunks) return { role: view.state };
    const leases = frame.nodes.flatMap((node) => Object.entries(node.view.leases ?? {}));
    const own = leases.flatMap(([handle, primary]) => (primary === id ? handle : []));
    return own.length > 0 ? { color: "info", role: `primary of ${own.join(",")}` } : { role: "secondary" };
  },
  tip: () => "click a client and append a record. Drop a message from the primary to a secondary, and play on.",
};
