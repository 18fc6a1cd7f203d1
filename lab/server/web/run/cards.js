// The cards of a recorded run: the verdict, the current step, the nodes' states and their logs.

import { chip, chips, grid } from "../drawing.js";
import { formatClock } from "../frame.js";
import { badge, h } from "../kit.js";

/** @typedef {import("./recording.js").Recording} Recording */
/** @typedef {import("./recording.js").Step} Step */
/** @typedef {import("./recording.js").NodeState} NodeState */
/** @typedef {(step: number) => void} GoTo */

const MAX_LOG_LINES = 200;

/** @param {string} text @param {number} step @param {GoTo} goTo */
function stepLink(text, step, goTo) {
  return h("button", { type: "button", class: "link", onclick: () => goTo(step) }, text);
}

/** @param {Recording} recording @param {number} current @param {GoTo} goTo */
export function verdict({ problem, steps, step_count }, current, goTo) {
  const gaps =
    steps.length < step_count && h("p", { class: "muted" }, `The file has ${steps.length} of ${step_count} steps.`);
  if (!problem) return h("section", { class: "card verdict" }, h("h2", null, "The run passed"), gaps);

  const proof = problem.proof.map(({ first_step: first, last_step: last, text }) =>
    h(
      "li",
      { class: [first, last].includes(current) ? "current" : null },
      stepLink(`Step ${first}`, first, goTo),
      last !== null && last !== first && [" to ", stepLink(String(last), last, goTo)],
      `: ${text}`,
    ),
  );
  const isReached = current >= problem.step;
  const state = isReached ? badge("has happened", "bad") : stepLink("Go to the failure", problem.step, goTo);
  return h(
    "section",
    { class: isReached ? "card verdict reached" : "card verdict" },
    h("h2", null, `Failed: ${problem.name}`, state),
    h("p", null, problem.text),
    h("ul", { class: "proof" }, proof),
    gaps,
  );
}

/** @param {Step} step @param {string[]} faults */
export function currentStep(step, faults) {
  const row = (/** @type {string} */ label, /** @type {string[]} */ lines) =>
    lines.length > 0 &&
    h(
      "div",
      null,
      h("dt", null, label),
      h(
        "dd",
        null,
        lines.map((line) => h("p", null, line)),
      ),
    );
  return h(
    "section",
    { class: "card current-step" },
    h("h2", { "aria-live": "polite" }, step.text, h("small", null, formatClock(step.time_us / 1000))),
    h(
      "dl",
      null,
      row("Message", step.message ? [step.message.text] : []),
      row("Stores", step.stored ?? []),
      row(
        "Sends",
        (step.sent ?? []).map(({ to, text }) => `to ${to}: ${text}`),
      ),
      row("Prints", step.log ?? []),
      row("Faults", faults),
    ),
  );
}

/** A list of numbers gets a chip for each. Raft's log shows its committed entries solid.
 * @param {NodeState} node @param {string} field */
function cell({ state, changed }, field) {
  const value = state[field];
  if (Array.isArray(value) && value.every((item) => typeof item === "number")) {
    const committed = field === "log" ? Number(state.commitIndex ?? 0) : 0;
    const style = (/** @type {number} */ item, /** @type {number} */ index) =>
      field === "log" ? { color: item, solid: index < committed, title: `index ${index + 1}, term ${item}` } : {};
    return chips(
      value.map((item, index) => chip(item, style(item, index))),
      { limit: 16 },
    );
  }
  const text = typeof value === "string" ? value : JSON.stringify(value ?? null).replace(/^null$/, "–");
  return changed.includes(field) ? h("mark", null, text) : text;
}

/** @param {NodeState[]} nodes */
export function states(nodes) {
  // Lists need the most room, so they come last.
  const isList = (/** @type {string} */ field) => Number(nodes.some(({ state }) => Array.isArray(state[field])));
  const fields = [...new Set(nodes.flatMap(({ state }) => Object.keys(state)))].sort((a, b) => isList(a) - isList(b));
  if (fields.length === 0) return null;
  const rows = nodes.map((node) => [
    h("span", null, node.name, !node.up && [" ", badge("down", "bad")]),
    ...fields.map((field) => cell(node, field)),
  ]);
  return h("section", { class: "card states" }, h("h2", null, "Reported state"), grid(["Node", ...fields], rows));
}

/** @param {NodeState[]} nodes @param {number} current @param {GoTo} goTo */
export function logs(nodes, current, goTo) {
  const column = (/** @type {NodeState} */ { name, log }) => {
    const lines = log
      .slice(-MAX_LOG_LINES)
      .map(({ step, text }) =>
        h("li", { class: step === current ? "current" : null }, stepLink(String(step), step, goTo), ` ${text}`),
      );
    // The reversed column keeps the list scrolled to its newest line.
    const list = h(
      "div",
      { class: "lines", tabindex: 0, role: "group", "aria-label": `Log of ${name}` },
      h("ul", null, lines),
    );
    return h("div", null, h("h3", null, name), list);
  };
  const title = h("h2", null, "Logs", h("small", null, "what each node wrote to standard error"));
  return h("section", { class: "card node-logs" }, title, h("div", { class: "columns" }, nodes.map(column)));
}
