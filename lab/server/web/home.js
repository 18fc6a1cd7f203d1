// The start page, and the bar at the top of every page.

import { toFragment } from "./address.js";
import { openCommand } from "./frame.js";
import { h, icon, themeButton } from "./kit.js";

/** @typedef {import("./frame.js").System} System */
/** @typedef {import("./kit.js").Child} Child */

/** @param {Child} [middle] @param {Child} [end] */
export function topBar(middle, end) {
  const logo = h("img", { src: "console/icon.svg", alt: "", width: 26, height: 26 });
  const brand = h("a", { class: "brand", href: "#", title: "All systems" }, logo, "synod lab");
  return h("header", { class: "top" }, brand, middle, h("div", { class: "row" }, end, themeButton()));
}

/** @param {string} system @param {string} [scenario] */
export function linkTo(system, scenario) {
  return toFragment(openCommand(system, { scenario }));
}

/** @param {string} system @param {string} exercise */
export function linkToExercise(system, exercise) {
  return toFragment(openCommand(system, { exercise }));
}

/** @param {System[]} systems @param {Child} problem */
export function home(systems, problem) {
  const first = systems[0];
  const start =
    first &&
    h(
      "div",
      { class: "row" },
      h(
        "a",
        { class: "button primary", href: linkTo(first.name, first.scenarios[0]?.name) },
        icon("play"),
        `Start with ${first.title}`,
      ),
      h("a", { class: "button", href: linkTo(first.name) }, "Break it by hand"),
    );
  const intro = h(
    "div",
    { class: "intro" },
    h("h1", null, "Watch distributed systems run. Then break them."),
    h(
      "p",
      null,
      "These nodes run synod’s real protocol code on a simulated network; GFS and the word count are models. " +
        "Follow a scenario one sentence at a time, or take over: drop a message, crash a node, split the network, and step back to try again.",
    ),
    start,
    h("small", { class: "with-icon" }, icon("switch"), "marks scenarios with a switch that removes a rule."),
  );
  const groups = [...new Set(systems.map(({ group }) => group))].map((name) => {
    const cards = systems.filter(({ group }) => group === name).map(systemCard);
    return h("section", { class: "group" }, h("h2", null, name), h("div", { class: "systems" }, cards));
  });
  return h("main", { class: "home" }, problem, intro, course(systems), groups);
}

/** The scenarios and exercises of the teacher's file, which students look for first. @param {System[]} systems */
function course(systems) {
  const own = (/** @type {import("./frame.js").Listed[]} */ all) => all.filter(({ is_own }) => is_own);
  const cards = systems
    .map((system) => ({ ...system, scenarios: own(system.scenarios), exercises: own(system.exercises) }))
    .filter(({ scenarios, exercises }) => scenarios.length + exercises.length > 0)
    .map(systemCard);
  return (
    cards.length > 0 &&
    h("section", { class: "group course" }, h("h2", null, "Your course"), h("div", { class: "systems" }, cards))
  );
}

/** @param {System} system */
function systemCard({ name, title, about, classic, scenarios, exercises }) {
  const items = scenarios.map((scenario) =>
    h(
      "li",
      null,
      h(
        "a",
        { href: linkTo(name, scenario.name), title: scenario.about },
        icon("play"),
        h("span", null, scenario.title),
        scenario.rule && h("span", { class: "has-switch", title: "Has a switch that removes a rule" }, icon("switch")),
      ),
    ),
  );
  const tasks = exercises.map((exercise) =>
    h(
      "li",
      null,
      h(
        "a",
        { href: linkToExercise(name, exercise.name), title: exercise.about },
        icon("forward"),
        h("span", null, `Exercise: ${exercise.title}`),
      ),
    ),
  );
  const play = h("a", { class: "button", href: linkTo(name), "aria-label": `Free play: ${title}` }, "Free play");
  return h(
    "article",
    { class: "card" },
    h("div", { class: "card-head" }, h("h3", null, title), play),
    classic && classic.title !== title && h("p", { class: "classic" }, classic.title),
    h("p", { class: "muted" }, about),
    h("ul", null, items, tasks),
    classic && h("small", { class: "for-real" }, "On real processes: ", h("code", null, classic.command)),
  );
}
