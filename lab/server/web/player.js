// Moves through a run: by single commands, from caption to caption, or with the clock.

import { comingCaption, countFailures, followed } from "./frame.js";
import { describe, toast } from "./kit.js";

/** @typedef {import("./frame.js").Frame} Frame */

/** Real time for a message of the usual latency, at speed 1. */
const FLIGHT_MS = 900;
/** The longest real time between two events, at speed 1. Idle stretches pass faster. */
const IDLE_MS = 1400;
/** Real time for one step by hand. */
const STEP_MS = 320;
/** Real time, and the number of frames, for all steps between two captions. */
const CAPTION_MS = 3000;
const CAPTION_FRAMES = 30;
/** Time to read a caption. */
const READING_MS = 1200;
const READING_MS_PER_CHARACTER = 35;

const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

/** @returns {Promise<number>} the real time that passed; a hidden tab does not catch up */
async function nextPaint() {
  const start = performance.now();
  await new Promise(requestAnimationFrame);
  return Math.min(performance.now() - start, 100);
}

export class Player {
  /** The simulated time on the stage. It runs ahead of the frame's time between two events. */
  time;
  /** Messages that move to their receiver, and how far they are. */
  arriving = { ids: new Set(/** @type {string[]} */ ([])), fraction: 0 };
  /** The caption that the player moves to. @type {number | null} */
  heading = null;
  isPlaying = false;
  speed = 1;

  #simulator;
  #listener;
  /** Counts activities. An activity ends early when a later one is waiting. */
  #latest = 0;
  #pending = 0;
  #queue = Promise.resolve();

  /**
   * @param {import("./simulator.js").Simulator} simulator
   * @param {Frame} frame
   * @param {{onBusy: () => void, onChange: () => void, onMotion: () => void}} listener `onMotion` concerns the stage only
   */
  constructor(simulator, frame, listener) {
    this.#simulator = simulator;
    this.#listener = listener;
    this.frame = frame;
    this.time = frame.time;
  }

  get isBusy() {
    return this.#pending > 0;
  }

  /** Runs commands of the user. Free play goes on afterwards. @param {string} commands */
  act(commands) {
    const resumes = this.isPlaying && !followed(this.frame);
    return this.#begin(resumes, async (isCurrent) => {
      await this.#glide(await this.#simulator.send(commands), resumes ? 0 : STEP_MS, isCurrent);
      if (resumes) await this.#runClock(isCurrent);
    });
  }

  /** Pauses, and runs commands that move forward. @param {string} commands */
  advance(commands) {
    return this.#begin(false, async (isCurrent) => {
      await this.#glide(await this.#simulator.send(commands), STEP_MS, isCurrent);
    });
  }

  /** Pauses, and shows the result of commands at once. @param {string} commands */
  jump(commands) {
    return this.#begin(false, async () => this.#show(await this.#simulator.send(commands)));
  }

  /** Like `jump`, but skipped if the user has already moved on. @param {number} step */
  scrub(step) {
    return this.#begin(false, async (isCurrent) => {
      if (isCurrent()) this.#show(await this.#simulator.send(`goto ${step}`));
    });
  }

  /** @param {string} request `help`, or `help COMMAND` */
  help(request) {
    return this.#simulator.help(request);
  }

  nextCaption() {
    return this.#begin(false, (isCurrent) => this.#walk(isCurrent, true));
  }

  pause() {
    return this.#begin(false, async () => {});
  }

  toggle() {
    if (this.isPlaying) return this.pause();
    return this.#begin(true, (isCurrent) => (followed(this.frame) ? this.#tell(isCurrent) : this.#runClock(isCurrent)));
  }

  /** @param {boolean} isPlaying @param {(isCurrent: () => boolean) => Promise<void>} activity */
  #begin(isPlaying, activity) {
    const number = ++this.#latest;
    const isCurrent = () => number === this.#latest;
    this.#pending++;
    if (!isPlaying) this.#listener.onBusy();
    if (isPlaying !== this.isPlaying) this.#listener.onChange();
    this.isPlaying = isPlaying;
    this.#queue = this.#queue.then(async () => {
      await activity(isCurrent).catch((error) => toast(describe(error), "bad"));
      this.#pending--;
      this.heading = null;
      if (isCurrent()) this.isPlaying = false;
      this.#listener.onChange();
    });
    return this.#queue;
  }

  /** @param {Frame} frame */
  #show(frame, time = frame.time) {
    this.frame = frame;
    this.time = time;
    this.arriving = { ids: new Set(), fraction: 0 };
    this.#listener.onChange();
  }

  /** Moves clock and messages to a later frame. @param {Frame} next @param {number} ms @param {() => boolean} isCurrent */
  async #glide(next, ms, isCurrent) {
    const received = next.events.filter(({ type, step }) => type === "receive" && step > this.frame.step);
    const ids = new Set(received.map((event) => event.message ?? ""));
    const start = this.time;
    const moves = (ids.size > 0 || next.time > start) && !reducedMotion.matches;
    for (let passed = 0; moves && passed < ms && isCurrent(); passed += (await nextPaint()) * this.speed) {
      this.arriving = { ids, fraction: passed / ms };
      this.time = start + ((next.time - start) * passed) / ms;
      this.#listener.onMotion();
    }
    this.#show(next);
  }

  /**
   * Shows the steps up to the next caption.
   * @param {() => boolean} isCurrent
   * @param {boolean} completes jumps to that caption when interrupted
   */
  async #walk(isCurrent, completes) {
    this.heading = comingCaption(this.frame);
    const goal = this.frame.scenario?.captions[(this.heading ?? 0) - 1];
    if (!goal) return;
    const distance = goal.step - this.frame.step;
    const stride = Math.ceil(distance / CAPTION_FRAMES);
    const ms = Math.min(STEP_MS, (CAPTION_MS * stride) / distance);
    while (this.frame.step < goal.step && isCurrent() && !reducedMotion.matches) {
      this.#listener.onChange();
      const step = Math.min(this.frame.step + stride, goal.step);
      await this.#glide(await this.#simulator.send(`goto ${step}`), ms, isCurrent);
      if (this.frame.step !== step) break;
    }
    if (completes || isCurrent()) this.#show(await this.#simulator.send(`caption ${this.heading}`));
  }

  /** Plays a scenario to its end, with time to read. @param {() => boolean} isCurrent */
  async #tell(isCurrent) {
    if (!comingCaption(this.frame)) this.#show(await this.#simulator.send("caption 1"));
    while (isCurrent()) {
      await this.#walk(isCurrent, false);
      const scenario = followed(this.frame);
      if (!scenario || !comingCaption(this.frame)) return;
      let left = READING_MS + READING_MS_PER_CHARACTER * (scenario.captions[scenario.caption - 1]?.text.length ?? 0);
      while (left > 0 && isCurrent()) left -= (await nextPaint()) * this.speed;
    }
  }

  /** Lets simulated time pass. The simulator is asked only when something is due. @param {() => boolean} isCurrent */
  async #runClock(isCurrent) {
    const catchUp = async () => {
      const { time } = this;
      const frame = await this.#simulator.send(`run ${Math.max(time - this.frame.time, 0.001).toFixed(3)}ms`);
      this.#show(frame);
    };
    while (isCurrent()) {
      const { next_due: due, time, settings, halted } = this.frame;
      if (due === null || halted) return toast(halted ?? "Nothing more is due.", "info");
      const rate = Math.max((settings.latency || 10) / FLIGHT_MS, (due - time) / IDLE_MS);
      const limit = Math.max(due, time) + (settings.latency || 10) * this.speed;
      this.time = Math.min(this.time + (await nextPaint()) * rate * this.speed, limit);
      if (this.time >= due) {
        const failures = countFailures(this.frame);
        await catchUp();
        if (countFailures(this.frame) > failures) return;
      } else if (!reducedMotion.matches) this.#listener.onMotion();
    }
    if (this.time > this.frame.time) await catchUp();
  }
}
