// Basic Paxos: what each acceptor has on its disk, and how it answered each ballot.

import { box, boxes, chip, chips, figures, grid, hueOf, legend, section } from "../drawing.js";
import { messageCounter } from "./traffic.js";

/** @typedef {{ballot: string, value: string}} Proposal */
/** @typedef {{role: "acceptor", promised: string | null, accepted: Proposal | null}} Acceptor */
/**
 * @typedef {object} Proposer
 * @property {"proposer"} role
 * @property {"idle" | "preparing" | "proposing" | "waiting"} phase
 * @property {string | null} ballot
 * @property {string | null} value
 * @property {number[]} promises
 * @property {number[]} acceptances
 * @property {string | null} learned
 */
/** @typedef {{ballot: string, promised: number[], accepted: {value: string, by: number[], chosen: boolean}[]}} Ballot */
/** @typedef {{acceptors: number, chosen: string[], ballots: Ballot[]}} Overview */

/** @type {Record<string, import("../drawing.js").Color>} */
const NAMED_COLORS = { red: "bad", blue: 1, green: 6 };

/** A value that names a color is drawn in it. @param {string} value */
const colorOf = (value) => (Object.hasOwn(NAMED_COLORS, value) ? NAMED_COLORS[value] : hueOf(value));

/** @param {import("../drawing.js").LabNode} node */
function acceptorBox({ name, up, view }) {
  const { promised, accepted } = /** @type {Acceptor} */ (view);
  return box(
    up ? `Acceptor ${name}` : `Disk of ${name}`,
    accepted ? colorOf(accepted.value) : "idle",
    chips([
      chip(promised ? `promised ${promised}` : "no promise", { dashed: !promised }),
      accepted
        ? chip(`${accepted.value} in ${accepted.ballot}`, { color: colorOf(accepted.value) })
        : chip("nothing accepted", { dashed: true }),
    ]),
  );
}

/** @param {Ballot} ballot */
function ballotRow({ ballot, promised, accepted }) {
  const acceptances = accepted.flatMap(({ value, by, chosen }) =>
    by.map((id) => chip(`n${id}: ${value}`, { color: colorOf(value), solid: chosen })),
  );
  return [ballot, chips(promised.map((id) => chip(`n${id}`, { dashed: true }))), chips(acceptances)];
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Promises and accepted values",
  draw(frame) {
    const { chosen, ballots } = /** @type {Overview} */ (frame.overview);
    const acceptors = frame.nodes.filter(({ view }) => view.role === "acceptor");
    const learners = frame.nodes.filter(({ view }) => view.role !== "acceptor");
    const rows = ballots.map(ballotRow);
    return [
      figures([
        ["Chosen", chosen.join(" and ") || "nothing", chosen.length > 1 ? "bad" : undefined],
        ...learners.map(({ name, view }) => /** @type {[string, string]} */ ([`${name} learned`, view.learned ?? "–"])),
      ]),
      boxes(...acceptors.map(acceptorBox)),
      rows.length > 0 &&
        section(
          "Answers to each ballot",
          grid(["Ballot", "Promised by", "Accepted by"], rows),
          legend([
            [chip("value", { color: "info" }), "accepted"],
            [chip("value", { color: "info", solid: true }), "accepted by a majority: chosen"],
          ]),
        ),
      messageCounter(frame.overview.messages),
    ];
  },
  node(node, frame) {
    const view = /** @type {Acceptor | Proposer | {role: "learner", learned: string | null}} */ (node.view);
    if (view.role === "acceptor") {
      const color = view.accepted ? colorOf(view.accepted.value) : "idle";
      return { color, role: "acceptor", note: view.promised ? `promised ${view.promised}` : undefined };
    }
    if (view.learned) return { color: colorOf(view.learned), solid: true, role: view.role, note: "has learned" };
    if (view.role === "learner") return { role: "learner" };
    const answers = view.phase === "preparing" ? view.promises : view.acceptances;
    return {
      color: view.value ? colorOf(view.value) : "idle",
      role: "proposer",
      note: view.ballot ? `ballot ${view.ballot}` : view.phase,
      votes: view.ballot ? [answers.length, frame.overview.acceptors] : undefined,
    };
  },
  tip: () =>
    "propose red at n1 and blue at n2, then play. Drop messages or crash acceptors, and try to get both chosen.",
};
