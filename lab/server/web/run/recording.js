// The file that `synod lab test` records, and the state of its run after any step.

/**
 * @typedef {object} Recording
 * @property {{workload: string, nodes: number, clock: "real" | "virtual"}} options
 * @property {string} hash of the trace
 * @property {Problem | null} problem
 * @property {number} step_count of the whole run
 * @property {Step[]} steps a long run has only some of its steps
 */
/** @typedef {{name: string, text: string, step: number, proof: Evidence[]}} Problem */
/** @typedef {{first_step: number, last_step: number | null, text: string}} Evidence */
/** @typedef {{id: number, from: string, to: string, kind: string, text: string}} Sent */

/**
 * @typedef {object} Step
 * @property {number} step counted from 1
 * @property {number} time_us
 * @property {string | null} at the node, client or service that takes the step
 * @property {"start" | "crash" | "receive" | "lost" | "timer" | "action" | "output" | "fault"} kind
 * @property {string} text
 * @property {Sent} [message] received or lost
 * @property {Sent[]} [sent]
 * @property {string[]} [log]
 * @property {string[]} [stored]
 * @property {Record<string, unknown>} [state] the node's whole reported state, if it changed
 * @property {string[]} [faults] those in effect, if they changed
 */

/**
 * @typedef {object} NodeState
 * @property {string} name
 * @property {boolean} up
 * @property {Record<string, unknown>} state
 * @property {string[]} changed the fields of the state that the current step changed
 * @property {{step: number, text: string}[]} log
 */

/** The diagram gets this many steps, which is more than fit on any screen. */
const DIAGRAM_STEPS = 400;
const MAX_IN_FLIGHT = 60;

/** The nodes and the faults after these steps. @param {Recording} recording @param {Step[]} past */
export function stateAfter({ options }, past) {
  /** @type {Map<string | null, NodeState>} */
  const nodes = new Map();
  for (let index = 0; index < options.nodes; index++) {
    nodes.set(`n${index}`, { name: `n${index}`, up: true, state: {}, changed: [], log: [] });
  }
  /** @type {string[]} */
  let faults = [];
  for (const step of past) {
    faults = step.faults ?? faults;
    const node = nodes.get(step.at);
    if (!node) continue;
    if (step.kind === "start" || step.kind === "crash") node.up = step.kind === "start";
    if (step.kind === "start") node.state = {};
    const { state = node.state } = step;
    if (step === past.at(-1)) {
      node.changed = Object.keys(state).filter(
        (name) => JSON.stringify(state[name]) !== JSON.stringify(node.state[name]),
      );
    }
    node.state = state;
    node.log.push(...(step.log ?? []).map((text) => ({ step: step.step, text })));
  }
  return { nodes: [...nodes.values()], faults };
}

/** Whether a step is more than the routine of messages. @param {Recording} recording @param {Step} step */
export function isNotable({ problem }, step) {
  const isCited = problem?.proof.some(({ first_step, last_step }) => [first_step, last_step].includes(step.step));
  const isFault = ["start", "crash", "fault"].includes(step.kind);
  return Boolean(isCited || isFault || step.state || step.step === problem?.step);
}

/** All clients share one line of the diagram. @param {string} name */
function laneOf(name) {
  return /^c\d+$/.test(name) ? "clients" : name.replace("-", " ");
}

/** The labels of the diagram's lines: the nodes, then the clients and services. @param {Recording} recording */
export function lanesOf(recording) {
  const nodes = stateAfter(recording, []).nodes.map(({ name }) => name);
  const others = recording.steps.flatMap(({ at, sent = [] }) => [at ?? [], sent.map(({ to }) => to)].flat());
  return [...new Set([...nodes, ...others.map(laneOf)])];
}

/**
 * The parts of a frame of the simulator that the lab's diagram reads.
 * @param {Recording} recording @param {string[]} lanes @param {Step[]} past @param {NodeState[]} nodes
 */
export function frameOf({ problem }, lanes, past, nodes) {
  const id = (/** @type {string} */ name) => lanes.indexOf(laneOf(name));
  const recent = past.slice(-DIAGRAM_STEPS);
  /** @type {Map<number, Sent>} */
  const inFlight = new Map();
  const events = recent.flatMap(({ step, time_us, at, kind, text, message, sent = [] }) => {
    const own = { step, time: time_us / 1000, node: at === null ? null : id(at), type: kind, text };
    if (message) inFlight.delete(message.id);
    for (const each of sent) inFlight.set(each.id, each);
    return [
      message ? { ...own, message: String(message.id), peer: id(message.from), kind: message.kind } : own,
      ...sent.map((each) => ({ ...own, type: "send", message: String(each.id) })),
    ];
  });
  const flying = [...inFlight.values()].slice(-MAX_IN_FLIGHT);
  return {
    nodes: lanes.map((label, index) => ({ id: index, name: label, label, up: nodes[index]?.up ?? true })),
    events,
    messages: flying.map((each) => ({ ...each, id: String(each.id), from: id(each.from), to: id(each.to) })),
    story: recent.map(({ step, text, message }) => ({ step, text: message ? `${text}: ${message.text}` : text })),
    invariants: problem ? [{ broken: { step: problem.step } }] : [],
  };
}
