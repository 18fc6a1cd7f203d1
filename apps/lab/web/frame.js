// The JSON that the simulator answers with, and lookups in it. All times are simulated milliseconds.

import { sentence } from "./kit.js";

/**
 * An entry of the catalogue.
 * @typedef {object} System
 * @property {string} name
 * @property {string} title
 * @property {string} group
 * @property {string} about
 * @property {Setting[]} settings
 * @property {{name: string, meaning: string}[]} rules the safety rules that can be removed
 * @property {Action[]} actions
 * @property {{name: string, title: string, about: string, rule: string | null}[]} scenarios
 */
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
 * @property {any} overview the state of the whole system; its picture knows the type
 * @property {Scenario | null} scenario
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

/** @param {string} name */
export function timerLabel(name) {
  return name === "timer" ? name : `${words(name)} timer`;
}

/** What a safety rule says, without Markdown's code marks. @param {System | undefined} system @param {string} rule */
export function ruleMeaning(system, rule) {
  const meaning = system?.rules.find(({ name }) => name === rule)?.meaning;
  return meaning && sentence(meaning.replaceAll("`", ""));
}

/** An identifier as words. @param {string} name */
export function words(name) {
  return name.replaceAll("_", " ");
}
