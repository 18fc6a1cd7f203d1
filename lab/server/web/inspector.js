// The full state of one node, with its last change marked.

import { timerLabel, words } from "./frame.js";
import { formatDuration, h } from "./kit.js";
import { menu } from "./settings.js";

/** @param {import("./workbench.js").Workbench} bench */
export function inspector(bench) {
  const { frame } = bench;
  const node = frame.nodes.find(({ id }) => id === bench.inspected) ?? frame.nodes[0];
  if (!node) return null;
  const options = frame.nodes.map(({ id, label }) => [String(id), label]);
  const chooser = menu("Node to inspect", options, String(node.id), (id) => bench.select({ node: Number(id) }));
  /** @type {Record<string, unknown>} */
  const view = isRecord(node.view) ? node.view : { state: node.view ?? node.summary };
  const before = isRecord(node.previous) ? node.previous : view;
  const title = (/** @type {string} */ path) => frame.textbook?.fields[path] ?? words(path.replace(/.*\./, ""));
  const fields = Object.entries(view)
    .filter(([name]) => title(name))
    .toSorted((a, b) => rank(...a) - rank(...b));
  const rows = fields.map(([name, value]) =>
    row(
      title(name),
      compare(value, before[name], (column) => title(`${name}.${column}`)),
    ),
  );
  const timers = node.timers.map(({ name, due }) =>
    row(timerLabel(name, frame.textbook), `in ${formatDuration(Math.max(due - frame.time, 0))}`),
  );
  const disk = node.unsynced > 0 && row("unsynced writes", node.unsynced);
  const heading = h(
    "div",
    { class: "row" },
    h("h2", null, "State of"),
    chooser,
    h("small", null, h("mark", null, "last change")),
  );
  return h(
    "section",
    { class: "card inspector" },
    heading,
    h("dl", { class: "scrolls", tabindex: 0 }, rows, timers, disk),
  );
}

/** @param {string} name @param {import("./kit.js").Child} value */
function row(name, value) {
  return h("div", null, h("dt", null, name), h("dd", { class: "mono" }, value));
}

/** @param {unknown} value @returns {value is Record<string, unknown>} */
function isRecord(value) {
  return typeof value === "object" && value !== null;
}

/** @param {unknown} value @returns {string} */
function format(value) {
  if (!isRecord(value)) return value === "" ? '""' : String(value ?? "none");
  const nested = (/** @type {unknown} */ inner) => (isRecord(inner) ? `(${format(inner)})` : format(inner));
  const parts = Object.entries(value).map(([name, inner]) =>
    Array.isArray(value) ? nested(inner) : `${words(name)}: ${nested(inner)}`,
  );
  return parts.join(", ") || "none";
}

/** Names and roles come first, and collections last. @param {string} name @param {unknown} value */
function rank(name, value) {
  if (isRecord(value)) return Object.values(value).some(isRecord) ? 3 : 2;
  return ["index", "id", "node", "name", "role", "state"].includes(name) ? 0 : 1;
}

/** @param {unknown} value @param {unknown} before */
function marked(value, before) {
  const text = format(value);
  return text === format(before) ? text : h("mark", null, text);
}

/** A value with its differences marked. @param {unknown} value @param {unknown} before @param {(column: string) => string} title */
function compare(value, before, title) {
  const old = isRecord(before) ? before : {};
  if (!isRecord(value) || !Object.values(value).some(isRecord)) {
    return [marked(value, before), format(value) !== format(before) && h("small", null, ` was ${format(before)}`)];
  }
  if (Array.isArray(value) && value.every((item) => isRecord(item) && !Array.isArray(item)))
    return records(value, old, title);
  return Object.entries(value).map(([name, inner]) =>
    h("div", null, !Array.isArray(value) && `${words(name)}: `, marked(inner, old[name])),
  );
}

/** @param {Record<string, unknown>[]} items @param {Record<string, any>} before @param {(column: string) => string} title */
function records(items, before, title) {
  const names = [...new Set(items.flatMap(Object.keys))].filter(title).sort((a, b) => rank(a, null) - rank(b, null));
  const head = names.map((name) => h("th", { scope: "col" }, title(name)));
  const rows = items.map((item, index) => {
    const cells = names.map((name) => h("td", null, marked(item[name], before[index]?.[name])));
    return h("tr", null, cells);
  });
  return h("table", null, h("tr", null, head), rows);
}
