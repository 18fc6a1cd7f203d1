// The picture of a system that has none of its own: each node's summary.

import { grid, h, nodeName } from "../drawing.js";

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Nodes",
  draw: (frame) =>
    grid(
      ["Node", "State"],
      frame.nodes.map((node) => [nodeName(node), h("code", null, node.summary)]),
    ),
};
