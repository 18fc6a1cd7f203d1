// Raft, Multi-Paxos and ZAB: a grid of all logs, and the votes of an election.

import { chip, chips, h, legend, nodeName, notice, section } from "../drawing.js";

/** @typedef {import("../drawing.js").Frame} Frame */
/** @typedef {{index: number, epoch: number, epoch_label: string, kind: string, text: string, committed: boolean, short?: string, zxid?: string}} Entry */
/**
 * @typedef {object} View
 * @property {"leader" | "follower" | "candidate" | "down"} role
 * @property {string} [state] ZooKeeper's name for the role
 * @property {string | null} phase
 * @property {number} epoch
 * @property {string} epoch_label
 * @property {number | null} vote
 * @property {number[]} votes that a candidate has received
 * @property {number} last
 * @property {number} commit
 * @property {number} snapshot
 * @property {Entry[]} entries
 * @property {{node: number, next: number, match: number}[]} peers
 * @property {number[]} members
 * @property {number[]} voters
 */
/** @typedef {Omit<import("../drawing.js").LabNode, "view"> & {view: View}} LogNode */
/** @typedef {{request: number, node: number, text: string, outcome: string, value: string | null, is_wrong: boolean}} Reply */

const MAX_COLUMNS = 40;
const NARROW = matchMedia("(max-width: 75rem)");
/** @type {Record<string, import("../drawing.js").Tone>} */
const OUTCOMES = { committed: "good", answered: "good", refused: "bad", unknown: "warn" };

/** The word for an epoch: term, ballot or epoch. @param {Frame} frame @returns {string} */
function epochName(frame) {
  return frame.overview?.epoch_name ?? "epoch";
}

/** Paxos packs a round and a node into one number, so its label picks the hue. @param {{epoch_label: string}} owner */
function hue({ epoch_label }) {
  const [round = 0, node = 0] = epoch_label.match(/\d+/g)?.map(Number) ?? [];
  return round + 2 * node;
}

/** The start of a text that fits into a cell. Chinese and similar scripts are twice as wide. @param {string} text */
function abbreviated(text) {
  const characters = [...new Intl.Segmenter().segment(text)].map(({ segment }) => segment);
  const room = /[\u1100-\u{10ffff}]/u.test(text) ? 3 : 6;
  return characters.length > room ? `${characters.slice(0, room - 1).join("")}…` : text;
}

/** @param {Entry} entry @param {Frame} frame */
function entryChip(entry, frame) {
  const text = entry.kind === "noop" ? "no-op" : entry.kind === "members" ? "config" : (entry.short ?? entry.text);
  const state = entry.committed ? "committed" : "not known to be committed";
  const name = entry.zxid ? `Zxid ${entry.zxid}` : `Entry ${entry.index} of ${epochName(frame)} ${entry.epoch_label}`;
  const title = `${name}: ${entry.text || text}; ${state}`;
  const content = [h("strong", null, entry.zxid ?? entry.epoch_label), h("span", null, abbreviated(text))];
  return chip(content, { color: hue(entry), solid: entry.committed, dashed: !entry.committed, title });
}

/** @param {LogNode} node @param {number[]} indexes @param {LogNode | undefined} leader @param {Frame} frame */
function logRow(node, indexes, leader, frame) {
  const { view } = node;
  const progress = leader?.view.peers.find((peer) => peer.node === node.id);
  const cells = indexes.map((index) => {
    const entry = view.entries.find((candidate) => candidate.index === index);
    const absent = index <= view.snapshot ? "snap" : index < view.last && index <= view.commit ? "…" : "";
    return h(
      "td",
      { class: index === view.commit && "commit" },
      entry ? entryChip(entry, frame) : h("span", { class: "slot" }, absent),
      progress?.match === index &&
        h("span", { class: "match", title: "The leader knows that the log matches to here" }),
      progress?.next === index && h("span", { class: "next", title: "The leader sends this entry next" }),
    );
  });
  const role = node.up ? (view.state ?? view.role) : "crashed";
  const name = h("div", null, nodeName(node), h("small", { class: view.role === "leader" && "leads" }, ` ${role}`));
  const head = h("th", { scope: "row" }, name, h("small", null, `${epochName(frame)} ${view.epoch_label}`));
  return h("tr", { class: !node.up && "down" }, head, cells);
}

/** How many logs hold the most common entry at each index. @param {LogNode[]} nodes @param {number[]} indexes @param {number} voters */
function copiesRow(nodes, indexes, voters) {
  const cells = indexes.map((index) => {
    const held = nodes.flatMap(({ view }) => view.entries.filter((entry) => entry.index === index));
    const most = Math.max(0, ...held.map((a) => held.filter((b) => a.epoch === b.epoch).length));
    return h("td", { class: 2 * most > voters && "majority" }, most > 0 && `${most} of ${nodes.length}`);
  });
  return h("tr", { class: "copies" }, h("th", { scope: "row" }, h("small", null, "Same entry on")), cells);
}

/** @param {LogNode[]} nodes @param {Frame} frame */
function logGrid(nodes, frame) {
  const leaders = nodes.filter(({ up, view }) => up && view.role === "leader");
  const leader = leaders.toSorted((a, b) => b.view.epoch - a.view.epoch)[0];
  const end = Math.max(NARROW.matches ? 4 : 10, ...nodes.map(({ view }) => view.last + 1));
  const count = Math.min(end, MAX_COLUMNS);
  const indexes = Array.from({ length: count }, (_, offset) => end - count + offset + 1);
  const head = h(
    "tr",
    null,
    h("th", { scope: "col" }, "Index"),
    indexes.map((index) => h("th", { scope: "col" }, index)),
  );
  const rows = nodes.map((node) => logRow(node, indexes, leader, frame));
  const copies = copiesRow(nodes, indexes, (leader ?? nodes[0])?.view.voters.length ?? 0);
  return h("div", { class: "logs scrolls" }, h("table", null, h("thead", null, head), h("tbody", null, rows, copies)));
}

/** The votes of the latest epoch, while it has no leader. @param {LogNode[]} nodes @param {Frame} frame */
function election(nodes, frame) {
  const latest = nodes.toSorted((a, b) => b.view.epoch - a.view.epoch)[0]?.view;
  const current = nodes.filter(({ view }) => view.epoch === latest?.epoch);
  const candidates = [...new Set(current.flatMap(({ view }) => view.vote ?? []))].sort();
  if (!latest || candidates.length === 0 || current.some(({ view }) => view.role === "leader")) return null;
  const tallies = candidates.map((id) => ({ id, voters: current.filter(({ view }) => view.vote === id) }));
  const needed = Math.floor(latest.voters.length / 2) + 1;
  const isOpen = current.some(({ up, view }) => up && view.role === "candidate" && view.phase !== "pre-vote");
  if (!isOpen && tallies.some(({ voters }) => voters.length >= needed)) return null;
  const undecided = nodes.filter(
    ({ id, up, view }) => up && latest.voters.includes(id) && (view.epoch < latest.epoch || view.vote === null),
  );
  const isStuck = tallies.length > 1 && tallies.every(({ voters }) => voters.length + undecided.length < needed);
  // ZAB's voters change their votes, so its elections never split.
  const isSplit = isStuck && frame.system !== "zab";
  const epoch = `${epochName(frame)} ${latest.epoch_label}`;
  return section(
    `Votes in ${epoch}; a leader needs ${needed}`,
    chips(
      tallies.map(({ id, voters }) =>
        chip(`for n${id}: ${voters.map(({ name }) => name).join(", ")}`, { color: "warn" }),
      ),
    ),
    isSplit &&
      notice(
        "warn",
        h("strong", null, "Split vote. "),
        `Nobody can win ${epoch}. The next timeout starts another election.`,
      ),
  );
}

/** @param {Reply[]} replies */
function requests(replies) {
  const items = replies.map(({ node, text, outcome, value, is_wrong: isWrong }) =>
    chip(`${text} at n${node}: ${value ?? outcome}${isWrong ? " (stale)" : ""}`, {
      color: isWrong ? "bad" : OUTCOMES[outcome],
      dashed: outcome === "pending",
    }),
  );
  return items.length > 0 && section("Clients", chips(items, { limit: 5 }));
}

/** @type {import("../drawing.js").Picture} */
export default {
  title: "Logs",
  draw(frame) {
    const nodes = frame.nodes.filter(({ view }) => view);
    const hasNoOp = nodes.some((/** @type {LogNode} */ { view }) => view.entries.some(({ kind }) => kind === "noop"));
    /** @type {[Node, string]} */
    const noOp = [h("strong", null, "no-op"), "an entry without a client’s value"];
    const [sample, origin] = nodes[0]?.view.state
      ? ["2.1", "zxid: epoch 2, counter 1"]
      : ["2", `from ${epochName(frame)} 2`];
    const key = legend([
      [chip(sample, { color: 2, solid: true }), `committed, ${origin}`],
      [chip(sample, { color: 2, dashed: true }), "not known to be committed"],
      [h("span", { class: "commit-mark" }), "commit index"],
      [h("span", { class: "match" }), "the leader knows it is stored"],
      [h("span", { class: "next" }), "the leader sends it next"],
      ...(hasNoOp ? [noOp] : []),
    ]);
    return [logGrid(nodes, frame), key, election(nodes, frame), requests(frame.overview?.replies ?? [])];
  },
  node(/** @type {LogNode} */ { id, view }, frame) {
    const isMember = view.members.includes(id);
    const role = view.role === "follower" && !view.voters.includes(id) ? (isMember ? "learner" : "spare") : view.role;
    return {
      color: view.epoch === 0 ? "idle" : hue(view),
      solid: view.role === "leader",
      role: view.state ?? (view.role === "candidate" ? (view.phase ?? role) : role),
      note: `${epochName(frame)} ${view.epoch_label}`,
      votes: view.role === "candidate" ? [view.votes.length, view.voters.length] : undefined,
    };
  },
  tip: (frame) =>
    frame.system === "raft"
      ? "cause a split vote. Crash the leader, if there is one. While paused, click four nodes and fire the " +
        "election timer of each. Then press Play, and watch the votes below the logs."
      : "wait for a leader, click it and propose a value. Then isolate it, propose another, and watch both sides.",
};
