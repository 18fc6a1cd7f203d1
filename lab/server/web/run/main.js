// The page of a recorded run of a student's program. The URL's fragment holds the step.

import { diagram } from "../diagram.js";
import { formatClock } from "../frame.js";
import { describe, h, icon, notice, patch, restoreTheme, themeButton } from "../kit.js";
import { control } from "../transport.js";
import { currentStep, logs, states, verdict } from "./cards.js";
import { frameOf, isNotable, lanesOf, stateAfter } from "./recording.js";

/** @typedef {import("./recording.js").Recording} Recording */

/** The height of everything above and below the diagram's lines, with five nodes and a few lines of log. */
const OTHER_PARTS_PX = 580;
/** The least distance at which each line of the diagram has a label. */
const LABELLED_LINE_PX = 15;

const root = h("div", { class: "lab recorded", "aria-busy": "true" });

/** @param {string} title */
function topBar(title) {
  const logo = h("img", { src: "../console/icon.svg", alt: "", width: 26, height: 26 });
  const brand = h("a", { class: "brand", href: "../", title: "All systems" }, logo, "synod lab");
  return h("header", { class: "top" }, brand, h("nav", null, h("h1", null, title)), themeButton());
}

class Viewer {
  /** The position in the recording's steps. */
  #index = 0;
  #diagramWidth = 0;
  /** The kinds of message that have been drawn. The diagram gives each a color. @type {string[]} */
  #kinds = [];
  #recording;
  #lanes;

  /** @param {Recording} recording */
  constructor(recording) {
    this.#recording = recording;
    this.#lanes = lanesOf(recording);
    addEventListener("keydown", (event) => this.#onKey(event));
    addEventListener("resize", () => this.#measure());
    addEventListener("hashchange", () => this.#followAddress());
    this.#followAddress();
    this.#measure();
  }

  #followAddress() {
    this.goTo(Number(/^#step=(\d+)$/.exec(location.hash)?.[1] ?? 1));
  }

  #measure() {
    this.#diagramWidth = root.querySelector(".diagram")?.clientWidth ?? 0;
    this.#render();
  }

  /** Shows the step with this number, or the last recorded one before it. @param {number} number */
  goTo = (number) => this.#move(this.#recording.steps.findLastIndex(({ step }) => step <= number));

  /** @param {number} index */
  #move(index) {
    this.#index = Math.max(0, Math.min(index, this.#recording.steps.length - 1));
    this.#render();
    history.replaceState(null, "", `#step=${root.dataset.step}`);
  }

  #skip() {
    const { steps } = this.#recording;
    const next = steps.findIndex((step, index) => index > this.#index && isNotable(this.#recording, step));
    this.#move(next < 0 ? steps.length : next);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!direction || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    if (event.shiftKey && direction > 0) this.#skip();
    else this.#move(this.#index + direction);
  }

  #render() {
    const recording = this.#recording;
    const past = recording.steps.slice(0, this.#index + 1);
    const step = past.at(-1);
    if (!step) throw new Error("The recording has no steps.");
    const { nodes, faults } = stateAfter(recording, past);

    // The diagram belongs to the simulator's workbench, of which it needs only these parts.
    /** @type {any} */
    const bench = {
      frame: frameOf(recording, this.#lanes, past, nodes),
      player: { jump: (/** @type {string} */ command) => this.goTo(Number(command.split(" ")[1])) },
      widths: { diagram: this.#diagramWidth },
      picture: {},
      kinds: this.#kinds,
    };
    const left = [verdict(recording, step.step, this.goTo), currentStep(step, faults)];

    // In a low window, the diagram gives up its spacing, so that the states and the logs stay in view.
    const height = Math.min(Math.max(innerHeight - OTHER_PARTS_PX, LABELLED_LINE_PX * bench.frame.nodes.length), 300);
    const right = [diagram(bench, height), states(nodes), logs(nodes, step.step, this.goTo)];
    const columns = [left, right].map((cards) => h("div", { class: "column" }, cards));
    const { workload, clock } = recording.options;
    const title = `Your program on ${workload}, in ${clock} time`;
    patch(root, topBar(title), h("main", { class: "workbench" }, columns), this.#transport(step));
    root.dataset.step = String(step.step);
  }

  /** @param {import("./recording.js").Step} step */
  #transport({ step, time_us }) {
    const last = this.#recording.steps.length - 1;
    const isAtStart = this.#index === 0;
    const isAtEnd = this.#index === last;
    const buttons = h(
      "div",
      { class: "row" },
      control(icon("first"), () => this.#move(0), { label: "Go to the start", disabled: isAtStart }),
      control(icon("back"), () => this.#move(this.#index - 1), { label: "Step back", disabled: isAtStart }),
      control(icon("forward"), () => this.#move(this.#index + 1), {
        label: "Step",
        kind: "primary",
        disabled: isAtEnd,
      }),
      control(icon("skip"), () => this.#skip(), { label: "Skip to the next notable step", disabled: isAtEnd }),
    );
    const scrubber = h("input", {
      type: "range",
      min: 0,
      max: last,
      value: this.#index,
      "aria-label": "Timeline",
      oninput: (/** @type {{target: HTMLInputElement}} */ event) => this.#move(event.target.valueAsNumber),
    });
    const place = h("span", null, `Step ${step} of ${this.#recording.step_count}`);
    const clock = h("div", { class: "clock" }, place, h("small", null, formatClock(time_us / 1000)));
    return h("footer", { class: "transport" }, h("div", null, buttons, scrubber, clock));
  }
}

restoreTheme();
document.body.append(root);
try {
  const response = await fetch("../api/recording");
  if (!response.ok) throw new Error("Start this page with `synod lab view FILE`.");
  new Viewer(await response.json());
} catch (error) {
  const problem = notice("bad", h("strong", { role: "alert" }, "No run could be opened. "), describe(error));
  patch(root, topBar("A recorded run"), h("main", { class: "workbench" }, problem));
}
root.removeAttribute("aria-busy");
