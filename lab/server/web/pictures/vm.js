// The fault-tolerant VM: the log and the outputs of each replica, and what the client has seen.

import { box, chip, chips, h, hueOf, legend, nodeName, notice, section } from "../drawing.js";

/** @typedef {{count: number, random: number, previous: number}} Answer */
/** @typedef {{number: number, state: "held" | "sent" | "unsent", answer: Answer | null}} Output */
/**
 * @typedef {object} View
 * @property {"relay" | "spare" | "joining" | "backup" | "primary" | "halted" | "down"} role
 * @property {number | null} epoch
 * @property {number | null} backup
 * @property {boolean} claiming
 * @property {boolean} slow
 * @property {boolean} waiting whether the primary has paused its guest for the backup
 * @property {{number: number, text: string, acknowledged: boolean}[]} log
 * @property {Output[]} outputs
 */
/** @typedef {Omit<import("../drawing.js").LabNode, "view"> & {view: View}} Replica */
/**
 * @typedef {object} Overview
 * @property {number} requests
 * @property {number} answered
 * @property {(Answer | null)[]} answers
 * @property {{up: boolean, winners: {epoch: number, node: number}[]}} arbiter
 */

/** @type {Record<string, import("../drawing.js").Tone>} */
const ROLES = { primary: "good", backup: "info", joining: "warn", halted: "bad", down: "bad" };
/** @type {Record<Output["state"], import("../drawing.js").ChipStyle>} */
const OUTPUTS = { held: { color: "warn", dashed: true }, sent: { color: "good", solid: true }, unsent: {} };
/** @type {Record<string, import("../drawing.js").Color>} */
const MESSAGES = { heartbeat: "idle", status: "idle", input: 5, log: "info", ack: 2, output: "good", dismiss: "bad" };

/** @param {Answer | null} answer */
function spell(answer) {
  return answer ? `answer ${answer.count}: ${answer.random}` : "other";
}

/** @param {Replica} node */
function replica(node) {
  const { role, epoch, backup, log, outputs } = node.view;
  const entries = log.map(({ number, text, acknowledged }) => {
    const color = text.startsWith("random") ? hueOf(text) : "idle";
    return chip([h("small", null, `${number} `), text], { color, dashed: backup !== null && !acknowledged });
  });
  const items = outputs.map(({ state, answer }) =>
    chip(state === "held" ? `${spell(answer)}, held` : spell(answer), OUTPUTS[state]),
  );
  const title = [nodeName(node), `, ${node.up ? role : "crashed"}`, epoch !== null && `, epoch ${epoch}`];
  const parts = log.length > 0 && [section("Log", chips(entries)), section("Output", chips(items))];
  return box(title, ROLES[role] ?? "idle", parts);
}

/** @param {Overview} overview */
function client({ requests, answered, answers }) {
  const items = answers.map((answer, index) => {
    const before = answers[index - 1];
    const isBroken = answer && before && answer.previous !== before.random;
    const text = answer && answer.count > 1 ? `${spell(answer)}, after ${answer.previous}` : spell(answer);
    return chip(text, { color: isBroken ? "bad" : "good", solid: Boolean(isBroken) });
  });
  const waiting = requests > answered ? [chip(`waits for answer ${requests}`, { dashed: true })] : [];
  return section("The client has seen", chips([...items, ...waiting], { whenEmpty: "nothing yet" }));
}

/** @param {Overview["arbiter"]} arbiter */
function claims({ up, winners }) {
  const items = winners.map(({ epoch, node }) => chip(`epoch ${epoch}: replica ${node}`));
  return [
    items.length > 0 && section("Winners at the arbiter", chips(items)),
    !up && notice("warn", "The arbiter is unreachable, so no replica can continue alone."),
  ];
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Log and output",
  draw(frame) {
    const key = legend([
      [chip("entry", { dashed: true }), "the backup has not acknowledged it"],
      [chip("output", OUTPUTS.sent), "sent"],
      [chip("output", OUTPUTS.unsent), "computed, but not sent"],
    ]);
    const replicas = frame.nodes.filter(({ view }) => view.role !== "relay" && view.log?.length > 0);
    return [client(frame.overview), replicas.map(replica), key, claims(frame.overview.arbiter)];
  },
  node(/** @type {Replica} */ { view: { role, claiming, slow, waiting, outputs } }) {
    if (role === "relay") return { role: "for the client" };
    const holds = outputs?.some(({ state }) => state === "held");
    const notes = [claiming && "asks arbiter", waiting && "guest waits", holds && "holds output", slow && "slow"];
    const note = notes.find(Boolean) || undefined;
    return { color: ROLES[role] ?? "idle", solid: role === "primary", role, note };
  },
  message: ({ kind }) => MESSAGES[kind],
  tip: () => "send a request, and crash the primary while it holds its output. The client still gets one answer.",
};
