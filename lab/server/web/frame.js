// The JSON that the simulator answers with, and lookups in it. All times are simulated milliseconds.

import { sentence } from "./kit.js";

/**
 * An entry of the catalogue.
 * @typedef {object} System
 * @property {string} name
 * @property {string} title
 * @property {string} group
 * @property {string} about
 * @property {{title: string, command: string} | null} classic the row in the catalogue of the classic systems
 * @property {Setting[]} settings
 * @property {Rule[]} rules
 * @property {Action[]} actions
 * @property {Listed[]} scenarios
 * @property {Listed[]} exercises
 */
/** A scenario or an exercise. One of the teacher's file is own. @typedef {{name: string, title: string, about: string, rule: string | null, is_own: boolean}} Listed */
/** A rule that can be removed, and the scenario that shows the consequence. @typedef {{name: string, meaning: string, scenario: string | null, kind: "safety" | "liveness"}} Rule */
/** @typedef {{name: string, label: string, min?: number, max?: number, choices?: string[], live: boolean}} Setting */
/** @typedef {{name: string, label: string, on_node: boolean, arguments: {name: string, example: string}[]}} Action */

/**
 * One moment of a run.
 * @typedef {object} Frame
 * @property {string} system
 * @property {string} title
 * @property {string} picture
 * @property {Record<string, any>} settings
 * @property {string} link the commands that reproduce this moment
 * @property {number} step
 * @property {number} steps the length of the timeline
 * @property {number} time
 * @property {number | null} next_due
 * @property {string} hash of the trace
 * @property {string} narration of the last step
 * @property {string | null} halted why no step can follow
 * @property {boolean} recorded the run can be watched, but not changed
 * @property {LabNode[]} nodes
 * @property {Message[]} messages in flight
 * @property {{id: string, node: number | null, text: string, due: number}[]} tasks
 * @property {[from: number, to: number][]} blocked
 * @property {LabEvent[]} events the most recent ones
 * @property {{step: number, time: number, text: string, notable: boolean}[]} story the most recent steps
 * @property {{name: string, text: string, broken: {step: number, detail: string} | null}[]} invariants
 * @property {Goal[]} goals
 * @property {Textbook} textbook
 * @property {Exercise | null} exercise
 * @property {any} overview the state of the whole system; its picture knows the type
 * @property {Scenario | null} scenario
 */

/** @typedef {{name: string, text: string, state: "met" | "pending" | "missed", detail: string | null, within: number}} Goal */

/**
 * The system's paper. The tables map the simulator's names to the paper's; an empty name hides a field.
 * @typedef {object} Textbook
 * @property {string} source
 * @property {string} url
 * @property {string[]} differences
 * @property {Record<string, string>} fields
 * @property {Record<string, string>} messages
 * @property {Record<string, string>} timers
 */

/**
 * @typedef {object} Exercise
 * @property {string} name
 * @property {string} title
 * @property {string[]} task its paragraphs
 * @property {string[]} forbidden commands
 * @property {number} first_step
 * @property {{text: string, holds: boolean}[]} checks
 * @property {boolean} solved
 */

/**
 * @typedef {object} LabNode
 * @property {number} id
 * @property {string} name in commands, such as "n101"
 * @property {string} label for people, such as "master 1"
 * @property {boolean} up
 * @property {boolean} paused
 * @property {boolean} disk_held
 * @property {number} unsynced
 * @property {string} summary
 * @property {any} view the system's picture knows the type
 * @property {any} previous the view before its last change
 * @property {Timer[]} timers
 */
/** @typedef {{name: string, set: number, due: number}} Timer */
/** @typedef {{id: string, from: number, to: number, kind: string, text: string, sent: number, due: number, delayed: boolean}} Message */

/**
 * @typedef {object} LabEvent
 * @property {number} step
 * @property {number} time
 * @property {number | null} node
 * @property {"send" | "receive" | "lost" | "timer" | "crash" | "start" | "write" | "output" | "action" | "violation"} type
 * @property {string} text
 * @property {string} [message]
 * @property {number} [peer]
 * @property {string} [kind]
 */

/**
 * @typedef {object} Scenario
 * @property {string} name
 * @property {string} title
 * @property {string | null} rule
 * @property {{text: string, step: number}[]} captions
 * @property {number} caption counted from 1
 * @property {boolean} following false once the user has acted
 */

/** The label of the node with this id. @param {Frame} frame @param {number} id */
export function labelOf(frame, id) {
  return frame.nodes.find((node) => node.id === id)?.label ?? `n${id}`;
}

/** A label that fits in a disc: "chunk server 2" becomes "CS2". @param {LabNode} node */
export function shortLabel({ label }) {
  if (label.length <= 3) return label;
  const initials = label.split(" ").map((word) => /\d+$/.exec(word)?.[0] ?? word.charAt(0).toUpperCase());
  return initials.join("").slice(0, 4);
}

/** @param {Frame} frame @param {number} from @param {number} to */
export function isBlocked(frame, from, to) {
  return frame.blocked.some(([sender, receiver]) => sender === from && receiver === to);
}

/** The scenario, unless the user has left it. @param {Frame} frame */
export function followed(frame) {
  const { scenario, steps } = frame;
  return scenario?.following && steps === scenario.captions.at(-1)?.step ? scenario : null;
}

/** The number of the next caption whose steps have not all been shown. @param {Frame} frame */
export function comingCaption(frame) {
  const scenario = followed(frame);
  if (!scenario) return null;
  const { caption, captions } = scenario;
  if (captions[caption - 1]?.step !== frame.step) return caption;
  return caption < captions.length ? caption + 1 : null;
}

/** The command that opens a system. @param {string} system @param {Record<string, unknown>} settings */
export function openCommand(system, settings = {}) {
  const given = Object.entries(settings).filter(([, value]) => value !== null && value !== undefined && value !== "");
  return ["open", system, ...given.map(([name, value]) => `${name}=${value}`)].join(" ");
}

/** @param {number} ms */
export function formatClock(ms) {
  return `${(ms / 1000).toFixed(3)} s`;
}

/** @param {string} name @param {Textbook} [textbook] */
export function timerLabel(name, textbook) {
  // A timer for one peer is named as in `silence(nodeid(2))`.
  const plain = words(name).replace(/\((?:nodeid\(|n)(\d+)\)+/, " of n$1");
  return name === "timer" ? name : `${textbook?.timers[name] ?? plain} timer`;
}

/** The number of broken invariants and missed goals. @param {Frame} frame */
export function countFailures({ invariants, goals }) {
  return invariants.filter(({ broken }) => broken).length + goals.filter(({ state }) => state === "missed").length;
}

/** The names of rules that mean little as words. @type {Record<string, string>} */
const RULE_TITLES = {
  vain_ok_restarts: "election restarts without a coordinator",
  reign_is_durable: "primary is durable",
  standing_before_id: "zxid before id",
  vote_is_durable: "term and vote are durable",
  vote_for_up_to_date_log: "election restriction",
};

/** @param {string} rule */
export function ruleTitle(rule) {
  return RULE_TITLES[rule] ?? words(rule);
}

/** What a rule says, without Markdown's code marks. @param {System | undefined} system @param {string} rule */
export function ruleMeaning(system, rule) {
  const meaning = system?.rules.find(({ name }) => name === rule)?.meaning;
  return meaning && sentence(meaning.replaceAll("`", ""));
}

/** An identifier as words. @param {string} name */
export function words(name) {
  return name.replaceAll("_", " ");
}
