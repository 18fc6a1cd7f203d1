// Everything that a picture may import. The parts wrap or scroll, so that text cannot overlap.
// Their styles are in drawing.css.

import { h, svg } from "./kit.js";

export { badge, formatCount, h, meter, notice, plural } from "./kit.js";

/** @typedef {import("./kit.js").Child} Child */
/** @typedef {import("./kit.js").Tone} Tone */
/** @typedef {import("./frame.js").Frame} Frame */
/** @typedef {import("./frame.js").LabNode} LabNode */
/** @typedef {import("./frame.js").Message} Message */

/** A tone has a meaning. A number, such as a term, picks one of eight hues. @typedef {Tone | number} Color */

/**
 * How a node looks on the stage.
 * @typedef {object} NodeLook
 * @property {Color} [color]
 * @property {boolean} [solid] fills the disc, as for a leader
 * @property {string} [role] below the disc; at most 14 characters
 * @property {string} [note] below the role, such as "term 3"; at most 14 characters
 * @property {[have: number, of: number]} [votes] a row of dots in the disc
 */

/**
 * The default export of a module in `pictures/`. The page draws the stage, the settings and all controls.
 * @typedef {object} Picture
 * @property {string} title of the card beside the stage
 * @property {(frame: Frame, run: (command: string) => void) => Child} draw a pure function of the frame
 * @property {(node: LabNode, frame: Frame) => NodeLook} [node] called for nodes that have a view
 * @property {(message: Message) => Color | undefined} [message] by default each kind has a hue
 * @property {string[]} [settings] shown above the picture, beside the live settings
 * @property {(frame: Frame) => string} [tip] an experiment for free play
 * @property {[color: Color, meaning: string][]} [legend] explains the colors of the nodes
 */

/**
 * @typedef {object} ChipStyle
 * @property {Color} [color]
 * @property {boolean} [solid] final: committed, chosen, delivered
 * @property {boolean} [dashed] tentative: uncommitted, held back, in progress
 * @property {boolean} [struck] lost or discarded
 * @property {string} [title] a tooltip
 */

const HUES = 8;

/** The class that sets `--tone`. @param {Color} color */
export function colorClass(color = "idle") {
  return typeof color === "number" ? `hue-${Math.abs(Math.trunc(color)) % HUES}` : color;
}

/** A number for a text, so that equal values get equal hues. @param {string} text */
export function hueOf(text) {
  return [...text].reduce((sum, character) => (sum * 31 + character.charCodeAt(0)) % 65521, 0);
}

/** A small box for one value: a log entry, a message, a chunk, a task. @param {Child} text @param {ChipStyle} style */
export function chip(text, { color, solid, dashed, struck, title } = {}) {
  const classes = ["chip", colorClass(color), solid && "solid", dashed && "dashed", struck && "struck"];
  return h("span", { class: classes.filter(Boolean).join(" "), title }, text);
}

/**
 * A row of chips that wraps. Only the last `limit` are shown.
 * @param {Node[]} items
 * @param {{whenEmpty?: string, limit?: number}} options
 */
export function chips(items, { whenEmpty = "–", limit = 24 } = {}) {
  const hidden = items.length - limit;
  const note = items.length === 0 ? whenEmpty : hidden > 0 && `${hidden} more …`;
  return h("div", { class: "chips" }, note && h("small", null, note), items.slice(-limit));
}

/** A table whose first column names the rows. @param {Child[]} columns @param {Child[][]} rows */
export function grid(columns, rows) {
  const head = columns.map((title) => h("th", { scope: "col" }, title));
  const body = rows.map(([name, ...cells]) =>
    h(
      "tr",
      null,
      h("th", { scope: "row" }, name),
      cells.map((cell) => h("td", null, cell)),
    ),
  );
  const table = h("table", null, h("thead", null, h("tr", null, head)), h("tbody", null, body));
  return h("div", { class: "matrix scrolls" }, table);
}

/** A node's name, which selects the node when it is clicked. @param {LabNode} node */
export function nodeName(node) {
  const attributes = { type: "button", class: `node-name ${node.up ? "" : "down"}`, "data-select-node": node.id };
  return h("button", { ...attributes, title: node.up ? null : "Crashed" }, node.label);
}

/**
 * A table with one row for each node. The cells of a node without a view stay empty.
 * @param {LabNode[]} nodes
 * @param {[title: string, cell: (node: LabNode) => Child][]} columns
 */
export function nodeGrid(nodes, columns) {
  const rows = nodes.map((node) => [nodeName(node), ...columns.map(([, cell]) => (node.view ? cell(node) : "–"))]);
  return grid(["Node", ...columns.map(([title]) => title)], rows);
}

/** Large numbers side by side. @param {[label: string, value: Child, tone?: Tone][]} items */
export function figures(items) {
  const figure = (/** @type {(typeof items)[number]} */ [label, value, tone]) =>
    h("div", null, h("dt", null, label), h("dd", { class: tone && `toned ${tone}` }, value));
  return h("dl", { class: "figures" }, items.map(figure));
}

/** A part of a picture under a small heading. @param {Child} title @param {Child[]} children */
export function section(title, ...children) {
  return h("div", { class: "part" }, h("h3", null, title), ...children);
}

/** A framed box: a machine, a queue. @param {Child} title @param {Color | undefined} color @param {Child[]} children */
export function box(title, color, ...children) {
  return h("div", { class: `box ${colorClass(color)}` }, h("h3", null, title), ...children);
}

/** Boxes side by side, as many as fit. @param {Child[]} children */
export function boxes(...children) {
  return h("div", { class: "boxes" }, ...children);
}

/** Explains chips or marks. @param {[sample: Child, meaning: string][]} items */
export function legend(items) {
  return h(
    "div",
    { class: "key" },
    items.map(([sample, meaning]) => h("span", null, sample, meaning)),
  );
}

/**
 * A line chart whose axes start at 0.
 * @param {{name: string, color: Color, points: [x: number, y: number][]}[]} series
 * @param {{xLabel: string, xMax?: number, yMax?: number}} axes the maxima grow to fit the points
 */
export function curve(series, { xLabel, xMax = 1, yMax = 1 }) {
  const all = series.flatMap(({ points }) => points);
  const width = all.reduce((most, [x]) => Math.max(most, x), xMax);
  const height = all.reduce((most, [, y]) => Math.max(most, y), yMax);
  const lines = series.map(({ color, points }) => {
    const path = points.map(([x, y]) => `${((100 * x) / width).toFixed(2)} ${(100 - (100 * y) / height).toFixed(2)}`);
    return path.length > 0 && svg("path", { class: `line ${colorClass(color)}`, d: `M${path.join("L")}h0` });
  });
  const frame = { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" };
  const rules = svg("path", { class: "grid", d: "M0 0h100M0 50h100M0 100h100" });
  const axis = (/** @type {string} */ direction, /** @type {(string | number)[]} */ labels) =>
    h(
      "div",
      { class: `axis ${direction}` },
      labels.map((label) => h("span", null, typeof label === "number" ? Number(label.toFixed(1)) : label)),
    );
  const plot = h("div", { class: "plot" }, svg("svg", frame, rules, lines));
  return h(
    "div",
    { class: "part" },
    legend(series.map(({ name, color }) => [swatch(color), name])),
    h("div", { class: "chart curve" }, axis("y", [height, height / 2, 0]), plot, axis("x", [0, xLabel, width])),
  );
}

/** A dot of a color, for a legend. @param {Color} color */
export function swatch(color) {
  return h("span", { class: `swatch ${colorClass(color)}` });
}
