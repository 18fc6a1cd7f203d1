// The cards that report in words: the invariants, the goals, the differences from the paper, and the story of the run.

import { formatClock } from "./frame.js";
import { formatDuration, h, icon, sentence } from "./kit.js";
import { SOURCES } from "./source/paths.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */

/** @param {Workbench} bench */
export function invariants({ frame, player }) {
  const brokenFirst = frame.invariants.toSorted((a, b) => Number(!a.broken) - Number(!b.broken));
  const items = brokenFirst.map(({ text, broken }) => {
    const onclick = () => broken && player.jump(`goto ${broken.step}`);
    const link = broken && h("button", { type: "button", class: "link", onclick }, `Broken at step ${broken.step}.`);
    const detail = broken ? h("p", null, link, ` ${asSentence(broken.detail)}`) : null;
    const state = !broken && h("span", { class: "visually-hidden" }, " Holds.");
    const body = h("div", null, h("p", null, text, state), detail);
    return h("li", { class: broken ? "bad" : "good", tabindex: -1 }, icon(broken ? "alert" : "check"), body);
  });
  const title = h("h2", null, "Invariants", h("small", null, "checked after every step"));
  return h("section", { class: "card invariants", hidden: items.length === 0 }, title, h("ul", null, items));
}

/** A node's name keeps its small letter. @param {string} detail */
function asSentence(detail) {
  return sentence(detail).replace(/^N(?=\d)/, "n");
}

/** @param {Workbench} bench */
export function goals({ frame }) {
  const items = frame.goals.map(({ text, state, detail, within }) => {
    const limit = formatDuration(within);
    const [tone, symbol, report] = {
      met: ["good", "check", h("span", { class: "visually-hidden" }, "Met.")],
      pending: ["idle", "forward", `Not yet: ${detail}. It is missed after ${limit} without a fault.`],
      missed: ["bad", "alert", `Missed after ${limit} without a fault: ${detail}.`],
    }[state];
    const body = h("div", null, h("p", null, text), h("p", { class: state === "pending" && "muted" }, report));
    return h("li", { class: String(tone), tabindex: -1 }, icon(String(symbol)), body);
  });
  const title = h("h2", null, "Liveness goals", h("small", null, "what must happen eventually"));
  return h("section", { class: "card invariants goals", hidden: items.length === 0 }, title, h("ul", null, items));
}

/** @param {Workbench} bench */
export function paper({ frame }) {
  const { source, url, differences } = frame.textbook;
  const path = SOURCES.get(frame.system);
  const code = { class: "source-link", href: `source/index.html?${frame.system}`, target: "_blank" };
  return h(
    "section",
    { class: "card paper", hidden: !url, tabindex: -1 },
    h("h2", null, "Differences from the paper"),
    h("p", null, url && h("a", { href: url, target: "_blank", rel: "noreferrer" }, source)),
    path && h("p", null, "Source: ", h("a", code, path)),
    h(
      "ul",
      null,
      differences.map((text) => h("li", null, text)),
    ),
  );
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
