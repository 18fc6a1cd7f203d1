// The bar below the stage, with the actions on the selected node, message or link.

import { isBlocked, labelOf, timerLabel } from "./frame.js";
import { form, formatDuration, h, submitButton } from "./kit.js";
import { control } from "./transport.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */
/** @typedef {import("./kit.js").Child} Child */
/** @typedef {{text: Child, buttons: (Node | false)[]}} Bar */

/** "Delay" holds a message for this many usual latencies. */
const DELAY_LATENCIES = 5;

/** @param {Workbench} bench */
export function actionBar(bench) {
  const { frame, selection } = bench;
  const node = frame.nodes.find(({ id }) => id === selection.node);
  const message = frame.messages.find(({ id }) => id === selection.message);
  const bar =
    (selection.side && forPartition(bench, selection.side)) ??
    (selection.link && forLink(bench, selection.link)) ??
    (node && forNode(bench, node)) ??
    (message && forMessage(bench, message));
  const { text, buttons } = bar ?? forNetwork(bench);
  const close = bar && h("button", { type: "button", class: "link", onclick: () => bench.select({}) }, "Close");
  return h(
    "div",
    { class: `actions ${selection.side ? "choosing" : ""}`, role: "group", "aria-label": "Actions", tabindex: -1 },
    h("p", null, text),
    h("div", { class: "row" }, frame.recorded ? h("small", null, "A recorded run cannot be changed.") : buttons),
    close,
  );
}

/** @param {Workbench} bench @param {string} label @param {string} commands */
function command(bench, label, commands, kind = "") {
  return control(label, () => bench.player.act(commands), { kind });
}

/** A request of the system, with a field for each argument. @param {Workbench} bench @param {import("./frame.js").Action} action */
function request(bench, action, target = "") {
  const prefix = `${action.name} ${target}`.trim();
  if (action.arguments.length === 0) return command(bench, action.label, prefix);
  const inputs = action.arguments.map(({ name, example }) => {
    const size = Math.max(example.length, 2);
    return h("input", { name, value: example, size, title: name, "aria-label": `${action.label}: ${name}` });
  });
  const submit = (/** @type {FormData} */ data) => void bench.player.act([prefix, ...data.values()].join(" "));
  return form({ class: "request", key: action.name, submit }, submitButton(action.label, ""), inputs);
}

/** @param {Workbench} bench @returns {Bar} */
function forNetwork(bench) {
  const { frame, system } = bench;
  const requests = (system?.actions ?? []).filter((action) => !action.on_node);
  const purpose = frame.recorded ? "inspect it" : "act on it, or a link to cut it";
  return {
    text: h("span", { class: "muted" }, `Click a node or a message to ${purpose}.`),
    buttons: [
      control("Partition…", () => bench.select({ side: [] })),
      control("Heal", () => bench.player.act("heal"), { disabled: frame.blocked.length === 0 }),
      ...requests.map((action) => request(bench, action)),
    ],
  };
}

/** @param {Workbench} bench @param {import("./frame.js").LabNode} node @returns {Bar} */
function forNode(bench, { name, label, up, paused, timers }) {
  const title = h("strong", null, label);
  if (!up) return { text: [title, " has crashed."], buttons: [command(bench, "Restart", `restart ${name}`)] };
  const requests = (bench.system?.actions ?? []).filter((action) => action.on_node);
  const timerNames = [...new Set(timers.map((timer) => timer.name))];
  return {
    text: [title, paused ? " is paused." : " is running."],
    buttons: [
      command(bench, "Crash", `crash ${name}`, "danger"),
      paused ? command(bench, "Resume", `resume ${name}`) : command(bench, "Freeze", `pause ${name}`),
      command(bench, "Isolate", `isolate ${name}`),
      ...timerNames.map((timer) =>
        command(bench, `Fire ${timerLabel(timer, bench.frame.textbook)}`, `fire ${name} ${timer}`),
      ),
      ...requests.map((action) => request(bench, action, name)),
    ],
  };
}

/** @param {Workbench} bench @param {import("./frame.js").Message} message @returns {Bar} */
function forMessage(bench, { id, from, to, text }) {
  const { frame } = bench;
  const delayMs = DELAY_LATENCIES * (frame.settings.latency || 10);
  return {
    text: [h("strong", null, `${labelOf(frame, from)} → ${labelOf(frame, to)} `), h("code", null, text)],
    buttons: [
      command(bench, "Deliver", `deliver ${id}`),
      command(bench, "Drop", `drop ${id}`, "danger"),
      command(bench, `Delay ${formatDuration(delayMs)}`, `delay ${id} ${delayMs}ms`),
      command(bench, "Duplicate", `duplicate ${id}`),
    ],
  };
}

/** @param {Workbench} bench @param {[number, number]} ends @returns {Bar} */
function forLink(bench, [a, b]) {
  const { frame } = bench;
  const direction = (/** @type {number} */ from, /** @type {number} */ to) => {
    const verb = isBlocked(frame, from, to) ? "Reconnect" : "Cut";
    const label = `${verb} ${labelOf(frame, from)} → ${labelOf(frame, to)}`;
    return command(bench, label, `${verb.toLowerCase()} n${from}->n${to}`);
  };
  return {
    text: h("strong", null, `The link between ${labelOf(frame, a)} and ${labelOf(frame, b)}`),
    buttons: [direction(a, b), direction(b, a), command(bench, "Heal all links", "heal")],
  };
}

/** @param {Workbench} bench @param {number[]} side @returns {Bar} */
function forPartition(bench, side) {
  const ids = bench.frame.nodes.map(({ id }) => id);
  const rest = ids.filter((id) => !side.includes(id));
  const split = () => {
    bench.select({});
    bench.player.act(`partition ${[side, rest].map((half) => half.map((id) => `n${id}`).join(" ")).join(" | ")}`);
  };
  return {
    text: [
      h("strong", null, "Click the nodes of one side."),
      ` ${side.length} chosen, ${rest.length} on the other side.`,
    ],
    buttons: [
      control("Split the network", split, { kind: "primary", disabled: side.length === 0 || rest.length === 0 }),
      control("Choose half", () => bench.select({ side: ids.slice(0, ids.length / 2) })),
    ],
  };
}
