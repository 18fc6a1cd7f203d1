// The page of a run: its layout, the selection, the keyboard and the URL.

import { actionBar } from "./actions.js";
import { Address, toFragment } from "./address.js";
import { diagram } from "./diagram.js";
import { followed } from "./frame.js";
import { guide } from "./guide.js";
import { linkTo, linkToExercise, topBar } from "./home.js";
import { inspector } from "./inspector.js";
import { button, h, icon, patch, toast } from "./kit.js";
import { PICTURES } from "./pictures/index.js";
import nodes from "./pictures/nodes.js";
import { Player } from "./player.js";
import { goals, invariants, paper, story } from "./reports.js";
import { pictureSettings, menu, setup } from "./settings.js";
import { stage, stageKey } from "./stage.js";
import { transport } from "./transport.js";

/** @typedef {import("./frame.js").Frame} Frame */
/** @typedef {import("./frame.js").System} System */
/** The subject of the action bar. A side is one half of a partition that is being chosen.
 * @typedef {{node?: number, message?: string, link?: [number, number], side?: number[]}} Selection */

/** The same condition as in low-window.css. */
const LOW_WINDOW = matchMedia("(width > 56rem) and (max-height: 52rem)");
/** The height of the stage's key, with its margins. */
const STAGE_KEY_PX = 38;
/** Controls whose second click would undo the first, or hit the control that has taken their place. */
const SINGLE_CLICK = ".stage, .actions, .switch, .play, [data-select-node]";

export class Workbench {
  /** @type {Selection} */
  selection = {};
  /** The node in the inspector. @type {number | null} */
  inspected = null;
  showsAllSteps = false;
  /** The answer to `help` or `systems`, after the user has asked for it. @type {string | null} */
  help = null;
  /** The kinds of message that have been drawn. @type {string[]} */
  kinds = [];
  /** The widths of the two drawings, in pixels. */
  widths = { stage: 0, diagram: 0 };
  /** The height that the window leaves for the stage, in pixels. */
  stageRoom = Infinity;

  #root;
  #systems;
  #isRenderDue = false;
  /** The height of the bars at the bottom of a low window, in pixels. */
  #barsHeight = 0;
  #closing = new AbortController();
  #address = new Address(this.#closing.signal);

  /** @param {HTMLElement} root @param {System[]} systems @param {import("./simulator.js").Simulator} simulator @param {Frame} frame */
  constructor(root, systems, simulator, frame) {
    this.#root = root;
    this.#systems = systems;
    this.player = new Player(simulator, frame, {
      onBusy: () => (root.ariaBusy = "true"),
      onChange: () => this.#renderSoon(),
      onMotion: () => this.#renderStage(),
    });
    const options = { signal: this.#closing.signal };
    addEventListener("keydown", (event) => this.#onKey(event), options);
    addEventListener("resize", () => this.#measure(), options);
    root.addEventListener("click", (event) => this.#onClick(event), { ...options, capture: true });
    root.replaceChildren();
    this.render();
    this.#measure();
  }

  get frame() {
    return this.player.frame;
  }

  /** Runs of `swarm` and `explore` have their own settings, so the catalogue does not describe them. */
  get system() {
    if (/^open \S+ from=/.test(this.frame.link)) return undefined;
    return this.#systems.find(({ name }) => name === this.frame.system);
  }

  get picture() {
    return PICTURES[this.frame.picture] ?? nodes;
  }

  close() {
    this.#closing.abort();
    return this.player.pause();
  }

  /** Runs what the user has typed, or answers it. @param {string} commands */
  async type(commands) {
    this.help = null;
    if (commands === "systems") {
      this.help = this.#systems.map(({ name, title }) => `open ${name.padEnd(19)} ${title}`).join("\n");
    } else if (/^help\b/.test(commands)) {
      this.help = await this.player.help(commands);
    } else {
      // During Play, the action lasts until the pause.
      return void this.player.act(commands);
    }
    this.render();
    this.#root.querySelector(".help")?.scrollIntoView({ block: "nearest" });
  }

  /** @param {Selection} selection */
  select(selection) {
    this.selection = selection;
    this.inspected = selection.node ?? this.inspected;
    this.render();
    // In a low and narrow window, the actions may be below the visible part of the page.
    if (Object.keys(selection).length > 0) this.#root.querySelector(".actions")?.scrollIntoView({ block: "nearest" });
  }

  /** Selects a node, or moves it to the other side of a partition. @param {number} id */
  pickNode(id) {
    const { side, node } = this.selection;
    if (!side) return this.select(node === id ? {} : { node: id });
    this.select({ side: side.includes(id) ? side.filter((other) => other !== id) : [...side, id] });
  }

  render() {
    if (this.#closing.signal.aborted) return;
    const { frame, player, picture } = this;
    const root = this.#root;
    const hadFocus = document.activeElement?.closest(".stage-card");
    const stageBody = [h("div", { class: "stage" }, stage(this)), stageKey(this), actionBar(this)];
    const drawing = picture.draw(frame, (commands) => player.act(commands));
    const left = [
      h("section", { class: "card stage-card", "aria-label": "Stage" }, stageBody),
      inspector(this),
      setup(this),
    ];
    const right = [
      h("section", { class: "card picture" }, h("h2", null, picture.title), pictureSettings(this), drawing),
      invariants(this),
      goals(this),
      diagram(this),
      story(this),
      paper(this),
    ];
    const columns = [left, right].map((cards) => h("div", { class: "column" }, cards));
    const main = h("main", { class: "workbench" }, guide(this), columns);
    patch(root, topBar(this.#menus(), this.#shareButton()), main, transport(this));
    // `patch` copies attributes, which a control ignores once the user has changed it.
    for (const control of root.querySelectorAll("[data-value]:not(input:active)")) {
      Object.assign(control, { value: control.getAttribute("data-value") });
    }
    if (hadFocus && document.activeElement === document.body) {
      /** @type {HTMLElement | null} */ (root.querySelector(".actions"))?.focus({ preventScroll: true });
    }
    Object.assign(root.dataset, { step: frame.step, hash: frame.hash });
    root.ariaBusy = player.isBusy && !player.isPlaying ? "true" : null;
    document.title = [followed(frame)?.title, frame.exercise?.title, frame.title, "synod lab"]
      .filter(Boolean)
      .join(" · ");
    this.#address.show(frame.link, player.isBusy);
    this.#fitStage();
  }

  /** Draws once for all changes before the next paint. */
  #renderSoon() {
    if (this.#isRenderDue) return;
    this.#isRenderDue = true;
    requestAnimationFrame(() => {
      this.#isRenderDue = false;
      this.render();
    });
  }

  #renderStage() {
    const element = this.#root.querySelector(".stage");
    if (element && !this.#closing.signal.aborted) patch(element, stage(this));
  }

  /** In a low window, the stage gets the height between the guide and the bars. */
  #fitStage() {
    const top = (/** @type {string} */ part) => this.#root.querySelector(part)?.getBoundingClientRect().top ?? 0;
    // A selection may need more rows of actions, but the nodes must not move under the pointer.
    if (Object.keys(this.selection).length === 0) this.#barsHeight = innerHeight - top(".actions");
    const left = innerHeight - this.#barsHeight - STAGE_KEY_PX - top(".stage") - scrollY;
    const room = LOW_WINDOW.matches ? Math.round(left) : Infinity;
    if (room === this.stageRoom) return;
    this.stageRoom = room;
    this.#renderStage();
  }

  #measure() {
    const width = (/** @type {string} */ selector) => this.#root.querySelector(selector)?.clientWidth ?? 0;
    this.widths = { stage: width(".stage"), diagram: width(".diagram") };
    this.render();
  }

  #menus() {
    const { frame, system } = this;
    const title = h("h1", { class: system ? "visually-hidden" : null }, frame.title);
    if (!system) return h("nav", null, title);
    const systems = this.#systems.map(({ name, title }) => [name, title]);
    const links = [
      [linkTo(frame.system), "Free play"],
      ...system.scenarios.map(({ name, title }) => [linkTo(frame.system, name), title]),
      ...system.exercises.map(({ name, title }) => [linkToExercise(frame.system, name), `Exercise: ${title}`]),
    ];
    const current = frame.exercise
      ? linkToExercise(frame.system, frame.exercise.name)
      : linkTo(frame.system, frame.scenario?.name);
    return h(
      "nav",
      null,
      title,
      menu("System", systems, frame.system, (name) => (location.hash = linkTo(name))),
      menu("Scenario", links, current, (link) => (location.hash = link)),
    );
  }

  #shareButton() {
    return button([icon("link"), "Copy link"], async () => {
      await this.player.pause();
      if (!navigator.clipboard) return toast("The address bar holds the link to this moment.", "info");
      await navigator.clipboard.writeText(new URL(toFragment(this.frame.link), location.href).href);
      toast("Copied the link to this moment");
    });
  }

  /** Makes a double click act once, and handles the node names in pictures. @param {MouseEvent} event */
  #onClick(event) {
    const { target } = event;
    if (!(target instanceof Element)) return;
    if (event.detail > 1 && target.closest(SINGLE_CLICK)) {
      event.preventDefault();
      return event.stopPropagation();
    }
    const id = target.closest("[data-select-node]")?.getAttribute("data-select-node");
    if (id) this.pickNode(Number(id));
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const { target } = event;
    // Shift and Caps Lock do not change the meaning of a letter.
    const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
    if (event.ctrlKey || event.metaKey || event.altKey || !(target instanceof Element)) return;
    if (key === "Escape") return this.select({});
    if (target.matches("input, select") || (key === " " && target.matches("button, summary, [role=button]"))) return;
    const { player, frame } = this;
    const byCaption = followed(frame) && !event.shiftKey;
    /** @type {Record<string, () => unknown>} */
    const keys = {
      " ": () => player.toggle(),
      ArrowRight: () => (byCaption ? player.nextCaption() : player.advance("step")),
      ArrowLeft: () => player.jump(byCaption ? "previous" : "back"),
      n: () => player.advance("next"),
    };
    if (!keys[key]) return;
    event.preventDefault();
    keys[key]();
  }
}
