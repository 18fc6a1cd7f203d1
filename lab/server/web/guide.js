// The card above the stage: a scenario's caption and rule switch, an exercise, or the narration of free play.

import { comingCaption, followed, openCommand, ruleMeaning, ruleTitle } from "./frame.js";
import { linkTo } from "./home.js";
import { badge, h, icon, plural } from "./kit.js";
import { control } from "./transport.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */
/** @typedef {import("./frame.js").Scenario} Scenario */

/** @param {Workbench} bench */
export function guide(bench) {
  const scenario = followed(bench.frame);
  const { exercise } = bench.frame;
  const parts = scenario ? guided(bench, scenario) : exercise ? task(bench, exercise) : free(bench);
  return h("section", { class: `card guide ${scenario ? "guided" : ""}`, "aria-label": "Guide" }, parts);
}

/** @param {Workbench} bench @param {Scenario} scenario */
function guided(bench, scenario) {
  const { player } = bench;
  const { captions } = scenario;
  const current = player.heading ?? scenario.caption;
  const position = h("span", { class: "position" }, `${current} of ${captions.length}`);
  const buttons = h(
    "div",
    { class: "row buttons" },
    control([icon("back"), "Previous"], () => player.jump("previous"), { disabled: current <= 1 }),
    control(["Next", icon("forward")], () => player.nextCaption(), {
      kind: "primary",
      disabled: !comingCaption(bench.frame),
    }),
  );
  // The hidden captions give the card the height of the longest, so that nothing below it moves.
  const text = h(
    "div",
    { class: "caption" },
    h("p", { "aria-live": "polite" }, captions[current - 1]?.text),
    captions.map(({ text }) => h("p", { class: "spacer", "aria-hidden": "true" }, text)),
  );
  const segments = captions.map(({ text }, index) =>
    h("button", {
      type: "button",
      class: index < current ? "done" : null,
      tabindex: -1,
      title: text,
      "aria-label": `Go to sentence ${index + 1}`,
      onclick: () => player.jump(`caption ${index + 1}`),
    }),
  );
  const siblings = bench.system?.scenarios ?? [];
  const following = siblings[siblings.findIndex(({ name }) => name === scenario.name) + 1];
  const onward =
    following && h("a", { href: linkTo(bench.frame.system, following.name), title: following.title }, "Next scenario");
  const leave = h("button", { type: "button", class: "link", onclick: () => player.jump("leave") }, "Play on by hand");
  return [
    h("div", { class: "row heading" }, h("h2", null, scenario.title), position, verdict(bench)),
    text,
    buttons,
    h("div", { class: "progress" }, segments),
    h(
      "div",
      { class: "foot" },
      ruleSwitch(bench, scenario),
      h("div", { class: "links" }, differences(bench), leave, onward),
    ),
  ];
}

/** @param {Workbench} bench @param {Scenario} scenario */
function ruleSwitch({ frame, system, player }, { name, rule, caption, captions }) {
  if (!rule) return null;
  const isOn = frame.settings.without !== rule;
  // After the end, the other outcome is told from the start.
  const place = caption === captions.length ? 1 : caption;
  const onclick = () =>
    player.jump(`${openCommand(frame.system, { scenario: name, without: isOn ? rule : null })}; caption ${place}`);
  const kind = system?.rules.find((known) => known.name === rule)?.kind === "liveness" ? "Liveness" : "Safety";
  const state = h("strong", null, `${kind} rule “${ruleTitle(rule)}” is ${isOn ? "on" : "off"}. `);
  return h(
    "button",
    { type: "button", class: "switch", role: "switch", "aria-checked": String(isOn), onclick },
    h("span", { class: "track" }),
    h("span", null, state, ruleMeaning(system, rule)),
  );
}

/** @param {Workbench} bench @param {import("./frame.js").Exercise} exercise */
function task(bench, { name, title, task, forbidden, checks, solved }) {
  const { frame, player } = bench;
  const state = solved ? badge("Solved", "good") : badge("Not solved yet", "idle");
  const restart = control("Start again", () => player.jump(openCommand(frame.system, { exercise: name })));
  const items = checks.map(({ text, holds }) =>
    h("span", null, h("strong", null, holds ? "Done: " : "To do: "), `${text.replaceAll("`", "")}. `),
  );
  const limits = forbidden.length > 0 && `Not allowed: ${forbidden.join(", ")}.`;
  return [
    h(
      "div",
      { class: "row heading" },
      h("h2", null, `Exercise: ${title}`),
      h("span", { role: "status" }, state),
      differences(bench),
    ),
    h("div", { class: "row buttons" }, restart),
    h("div", { class: "caption task" }, h("p", null, task.join(" "))),
    h(
      "p",
      { class: "foot muted" },
      h("span", null, items, solved ? "Press Copy link, and hand in that link." : limits),
    ),
  ];
}

/** Leads to the card that compares the system with its paper. @param {Workbench} bench */
function differences({ frame }) {
  const count = frame.textbook.differences.length;
  const onclick = () => /** @type {HTMLElement | null} */ (document.querySelector(".paper"))?.focus();
  return (
    count > 0 &&
    h("button", { type: "button", class: "link differences", onclick }, `${plural(count, "difference")} from the paper`)
  );
}

/** @param {Workbench} bench */
function free(bench) {
  const { frame, player, system, picture } = bench;
  const { scenario } = frame;
  const last = frame.story.findLast(({ notable, step }) => notable && step > 0);
  const opening = `${system?.about ?? ""} Press Play, or step through it.`;
  const text = frame.halted ?? (frame.step === 0 ? opening : player.isPlaying && last ? last.text : frame.narration);
  const first = system?.scenarios[0];
  const offer = scenario
    ? control("Return to the scenario", () => {
        const open = openCommand(frame.system, { scenario: scenario.name, without: frame.settings.without });
        return player.jump(`${open}; caption ${Math.max(scenario.caption, 1)}`);
      })
    : first && h("a", { class: "button", href: linkTo(frame.system, first.name) }, "Guide me");
  const removed = frame.settings.without && badge(`Without “${ruleTitle(frame.settings.without)}”`, "warn");
  const title = h("h2", null, frame.recorded ? "Recorded run" : "Free play");
  const tip = !frame.recorded && picture.tip?.(frame);
  const live = player.isPlaying ? "off" : "polite";
  return [
    h("div", { class: "row heading" }, title, verdict(bench), removed, differences(bench)),
    h("div", { class: "row buttons" }, offer),
    h("div", { class: "caption narration scrolls" }, h("p", { "aria-live": live }, text)),
    tip && h("p", { class: "foot muted" }, h("span", null, h("strong", null, "Try this: "), tip)),
  ];
}

/** Names the first check that fails, and leads to its details. @param {Workbench} bench */
function verdict({ frame }) {
  const broken = frame.invariants.find(({ broken }) => broken);
  const missed = frame.goals.find(({ state }) => state === "missed");
  const failure = broken ? `Invariant broken: ${broken.name}` : missed && `Goal missed: ${missed.name}`;
  if (!failure && frame.invariants.length === 0) return null;
  const onclick = () => {
    /** @type {HTMLElement | null} */
    const check = document.querySelector(failure ? ".invariants .bad" : ".invariants li");
    check?.focus({ preventScroll: true });
    check?.scrollIntoView({ block: "center" });
  };
  const attributes = { type: "button", class: `badge ${failure ? "bad" : "good"}`, title: "Show the checks", onclick };
  return h("button", attributes, failure ?? "Safe");
}
