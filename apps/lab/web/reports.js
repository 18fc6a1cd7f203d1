// The cards that report in words: the invariants, and the story of the run.

import { formatClock } from "./frame.js";
import { h, icon, sentence } from "./kit.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */

/** @param {Workbench} bench */
export function invariants({ frame, player }) {
  const brokenFirst = frame.invariants.toSorted((a, b) => Number(!a.broken) - Number(!b.broken));
  const items = brokenFirst.map(({ text, broken }) => {
    const onclick = () => broken && player.jump(`goto ${broken.step}`);
    const link = broken && h("button", { type: "button", class: "link", onclick }, `Broken at step ${broken.step}.`);
    const detail = broken ? h("p", null, link, ` ${sentence(broken.detail).replace(/^N(?=\d)/, "n")}`) : null;
    const state = !broken && h("span", { class: "visually-hidden" }, " Holds.");
    const body = h("div", null, h("p", null, text, state), detail);
    return h("li", { class: broken ? "bad" : "good" }, icon(broken ? "alert" : "check"), body);
  });
  const title = h("h2", null, "Invariants", h("small", null, "checked after every step"));
  return h("section", { class: "card invariants", hidden: items.length === 0 }, title, h("ul", null, items));
}

/** @param {Workbench} bench */
export function story(bench) {
  const { frame, player, showsAllSteps } = bench;
  const shown = frame.story.filter(({ notable, text }) => text && (notable || showsAllSteps));
  const lines = shown.toReversed().map(({ step, time, text }) => {
    const attributes = { type: "button", title: `Go to step ${step}`, onclick: () => player.jump(`goto ${step}`) };
    return h("li", null, h("button", attributes, h("small", null, formatClock(time)), h("span", null, text)));
  });
  const onclick = () => {
    bench.showsAllSteps = !showsAllSteps;
    bench.render();
  };
  const toggle = h(
    "button",
    { type: "button", class: "link", onclick },
    showsAllSteps ? "Hide routine steps" : "Show all steps",
  );
  const list = h("ul", { class: "scrolls" }, lines);
  const body = lines.length > 0 ? list : h("p", { class: "muted" }, "Nothing notable in the last steps.");
  return h("section", { class: "card story" }, h("h2", null, "What happened, newest first", toggle), body);
}
