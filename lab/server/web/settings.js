// A system's settings, its rules, and the field for typed commands.

import { toFragment } from "./address.js";
import { openCommand, ruleMeaning, ruleTitle, words } from "./frame.js";
import { card, field, form, h, submitButton } from "./kit.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */

/** A number with more values than this is typed, not slid. */
const SLIDER_VALUES = 1000;

/** @param {string} label @param {string[][]} options values and texts @param {string} value @param {(value: string) => unknown} choose */
export function menu(label, options, value, choose) {
  const onchange = (/** @type {{target: HTMLSelectElement}} */ event) => choose(event.target.value);
  const items = options.map(([name, text]) => h("option", { value: name }, text));
  return h("select", { "aria-label": label, "data-value": value, onchange }, items);
}

/** @param {import("./frame.js").Setting} setting @param {string} value @param {(value: string) => unknown} change */
function settingField({ label, min = 0, max = 0, choices }, value, change) {
  const options = choices?.map((choice) => [choice, words(choice)]);
  if (options) return field(label, menu(label, options, value, change));
  const onchange = (/** @type {{target: HTMLInputElement}} */ { target }) => {
    change(target.value);
    // The field shows what the run uses. The next frame brings the new value, unless it is refused.
    if (target.type === "number") target.value = value;
  };
  const attributes = { min, max, "aria-label": label, onchange };
  if (max - min > SLIDER_VALUES) return field(label, h("input", { type: "number", value, ...attributes }));
  return field(`${label}: ${value}`, h("input", { type: "range", "data-value": value, ...attributes }));
}

/** Starts a new run with one setting changed. @param {Workbench} bench @param {string} name @param {string} value */
function reopen({ frame, player }, name, value) {
  return player.jump(openCommand(frame.system, { ...frame.settings, [name]: value }));
}

/** The fields of the picture's card, or the others. @param {Workbench} bench @param {boolean} inPicture */
function fields(bench, inPicture) {
  const { system, frame, player, picture } = bench;
  const items = (system?.settings ?? [])
    .filter(({ live, name }) => name !== "without" && inPicture === (live || Boolean(picture.settings?.includes(name))))
    .map((setting) => {
      const { name, live } = setting;
      const change = (/** @type {string} */ value) =>
        live ? player.act(`set ${name} ${value}`) : reopen(bench, name, value);
      return settingField(setting, String(frame.settings[name]), change);
    });
  return items.length > 0 && h("div", { class: "fields" }, items);
}

/** The settings that change while the system runs, and those that its picture asks for. @param {Workbench} bench */
export function pictureSettings(bench) {
  return fields(bench, true);
}

/** Offers only the rules whose removal is known to turn something red in the lab. @param {Workbench} bench @param {import("./frame.js").System} system */
function ruleField(bench, system) {
  const removed = bench.frame.settings.without ?? "";
  const offered = system.rules.filter(({ name, scenario }) => scenario || name === removed);
  if (offered.length === 0) return null;
  const label = "Rule to remove";
  const options = [["", "None"], ...offered.map(({ name }) => [name, ruleTitle(name)])];
  const scenario = offered.find(({ name }) => name === removed)?.scenario;
  const href = toFragment(openCommand(system.name, { scenario, without: removed }));
  return [
    field(
      label,
      menu(label, options, removed, (rule) => reopen(bench, "without", rule)),
      ruleMeaning(system, removed),
    ),
    scenario && !bench.frame.scenario && h("p", null, h("a", { href }, "Show a run that fails without this rule")),
  ];
}

/** @param {Workbench} bench */
export function setup(bench) {
  const { system } = bench;
  if (!system) return null;
  const input = h("input", {
    name: "commands",
    class: "mono grow",
    "aria-label": "Commands",
    placeholder: "crash n1; run 2s, or help",
    autocomplete: "off",
    autocapitalize: "off",
    required: true,
  });
  const submit = (/** @type {FormData} */ data) => bench.type(String(data.get("commands")).trim());
  const key = (/** @type {string} */ name, /** @type {string} */ meaning) =>
    h("span", null, h("kbd", null, name), meaning);
  const element = card(
    ["Setup", h("small", null, bench.frame.exercise ? "fixed by the exercise" : "a change starts a new run")],
    !bench.frame.exercise && [fields(bench, false), ruleField(bench, system)],
    form({ class: "row", submit }, input, submitButton("Run", "")),
    bench.help && h("pre", { class: "help mono" }, bench.help),
    h(
      "div",
      { class: "key" },
      key("Space", "play"),
      key("← →", "back, forward"),
      key("Shift →", "one step of a scenario"),
      key("N", "next notable step"),
      key("Tab", "nodes, messages, links"),
    ),
  );
  element.classList.add("setup");
  return element;
}
