// The building blocks of pages. Their styles are in components.css and controls.css.

import { h, submittedTexts, svg, textFields } from "./dom.js";
import { asMessage } from "./format.js";
import { icon } from "./icons.js";
import { RequestError } from "./request.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {"good" | "warn" | "bad" | "info" | "idle"} Tone */
/** @typedef {"primary" | "danger" | "quiet"} Kind */
/** @typedef {string | {title: Child, numeric?: boolean, wide?: boolean, sorted?: "ascending" | "descending"}} Column */

const TOAST_MS = 3500;
const ERROR_TOAST_MS = 10_000;

/** @param {Child} title @param {Child[]} actions */
export function header(title, ...actions) {
  return h("div", { class: "header" }, h("h1", null, title), h("div", { class: "row" }, ...actions));
}

/** @param {(readonly [text: string, href?: string])[]} trail */
export function crumbs(trail, separator = "/") {
  const parts = trail.map(([text, href], index) => [
    index > 0 && h("span", { class: "separator" }, separator),
    href ? h("a", { href }, text) : h("span", null, text),
  ]);
  return h("span", { class: "crumbs" }, parts);
}

/** @param {Child} title @param {Child[]} children */
export function card(title, ...children) {
  return h("section", { class: "card" }, title ? h("h2", null, title) : null, ...children);
}

/**
 * A column without a title holds the row's actions.
 * @param {Column[]} columns
 * @param {Child[][]} rows
 * @param {Node | null} [whenEmpty]
 */
export function table(columns, rows, whenEmpty) {
  if (rows.length === 0 && whenEmpty) return whenEmpty;
  const specs = columns.map((column) => (typeof column === "string" ? { title: column } : column));
  const classes = specs.map(
    (spec) => [spec.numeric && "numeric", spec.wide && "wide"].filter(Boolean).join(" ") || null,
  );
  const head = specs.map(({ title, sorted }, index) =>
    h(
      "th",
      { scope: "col", class: classes[index], "aria-sort": sorted },
      title || h("span", { class: "visually-hidden" }, "Actions"),
    ),
  );
  const body = rows.map((row) =>
    h(
      "tr",
      null,
      row.map((cell, index) => h("td", { class: classes[index] }, cell)),
    ),
  );
  return h("div", { class: "table" }, h("table", null, h("thead", null, h("tr", null, head)), h("tbody", null, body)));
}

/** @param {[label: string, value: Child, note?: Child][]} figures */
export function stats(figures) {
  const items = figures.map(([label, value, note]) =>
    h("div", null, h("dt", null, label), h("dd", null, value, note ? h("small", null, note) : null)),
  );
  return h("dl", { class: "stats" }, items);
}

/** @param {[label: string, value: Child][]} properties */
export function facts(properties) {
  const items = properties.map(([label, value]) => h("div", null, h("dt", null, label), h("dd", null, value)));
  return h("dl", { class: "facts" }, items);
}

/** @param {string} text @param {Tone} tone */
export function badge(text, tone) {
  return h("span", { class: `badge ${tone}` }, text);
}

/** @param {Tone} tone @param {Child[]} children */
export function notice(tone, ...children) {
  const name = { good: "check", warn: "alert", bad: "alert", info: "info", idle: "info" }[tone];
  return h("div", { class: `notice ${tone}` }, icon(name), h("div", null, ...children));
}

/** @param {number} fraction @param {Child} label @param {Tone} tone */
export function meter(fraction, label, tone = "info") {
  const width = `${(100 * Math.min(Math.max(fraction || 0, 0), 1)).toFixed(1)}%`;
  const bar = svg("svg", { "aria-hidden": "true" }, svg("rect", { width, height: "100%" }));
  return h("div", { class: `meter ${tone}` }, h("span", null, label), bar);
}

/** @param {Child} first @param {Child} second */
export function stack(first, second) {
  return h("div", { class: "stack" }, first, second ? h("small", null, second) : null);
}

/** @param {string} title @param {Child} [text] @param {string} [shellCommand] */
export function empty(title, text, shellCommand) {
  const body = [h("h2", null, title), text ? h("p", null, text) : null, shellCommand ? command(shellCommand) : null];
  return h("div", { class: "empty" }, icon("inbox"), body);
}

/** @param {unknown} error */
export function describe(error) {
  const message = error instanceof Error ? error.message : String(error);
  // The server appends the outcome to a reason that may be a question.
  return message
    .split(/(?<=\?); /)
    .map(asMessage)
    .join(" ");
}

/**
 * The state of a view that could not be loaded.
 * @param {unknown} error
 * @param {() => unknown} retry
 */
export function failure(error, retry) {
  const isDenied = error instanceof RequestError && error.message.startsWith("permission denied");
  const text = describe(error).replace(/; nothing was changed| Nothing was changed\./, "");
  return h(
    "div",
    { class: `empty ${isDenied ? "warn" : "bad"}`, role: "alert" },
    icon(isDenied ? "lock" : "alert"),
    h("h2", null, isDenied ? "You have no access to this" : "This could not be loaded"),
    h("p", null, text),
    button("Try again", retry),
  );
}

export function skeleton() {
  return h("div", { class: "skeleton", role: "status", "aria-label": "Loading" }, h("div"), h("div"), h("div"));
}

/** @param {string} text @param {"command" | "address" | "text"} kind */
export function command(text, kind = "command") {
  const copy = async (/** @type {HTMLElement} */ source) => {
    getSelection()?.selectAllChildren(source.previousElementSibling ?? source);
    // Pages without TLS have no clipboard, except on loopback.
    if (!navigator.clipboard) return toast("Selected. Copy it with the keyboard.", "info");
    await navigator.clipboard.writeText(text);
    toast("Copied");
  };
  return h(
    "div",
    { class: kind === "command" ? "command" : "command address" },
    h("code", null, text),
    iconButton("copy", `Copy the ${kind}`, copy),
  );
}

/**
 * The command that does the same as the current view.
 * @param {string} text
 */
export function hint(text) {
  return h("div", { class: "hint" }, h("small", null, "In a terminal"), command(text));
}

/**
 * Preformatted text that scrolls.
 * @param {string} label for screen readers
 * @param {Child} text
 * @param {"hex" | "follow" | ""} mode `follow` keeps the end in view
 */
export function output(label, text, mode = "") {
  return h("div", { class: `output ${mode}`, tabindex: 0, role: "group", "aria-label": label }, h("pre", null, text));
}

/**
 * Runs an action unless `element` is busy with an earlier one.
 * @param {HTMLElement} element
 * @param {() => unknown} action
 * @param {(message: string) => void} report
 */
export async function whileBusy(element, action, report = (message) => toast(message, "bad")) {
  if (element.hasAttribute("aria-busy")) return;
  element.setAttribute("aria-busy", "true");
  try {
    await action();
  } catch (error) {
    if (!(error instanceof DOMException && error.name === "AbortError")) report(describe(error));
  } finally {
    element.removeAttribute("aria-busy");
  }
}

/** @param {Child} label @param {(source: HTMLElement) => unknown} onClick @param {Kind} [kind] */
export function button(label, onClick, kind) {
  const onclick = (/** @type {Event} */ event) => {
    const source = /** @type {HTMLElement} */ (event.currentTarget);
    return whileBusy(source, () => onClick(source));
  };
  return h("button", { type: "button", class: `button ${kind ?? ""}`, onclick }, label);
}

/** @param {string} name @param {string} label @param {(source: HTMLElement) => unknown} onClick */
export function iconButton(name, label, onClick) {
  return Object.assign(button(icon(name), onClick, "quiet"), { title: label, ariaLabel: label });
}

/** @param {string} label @param {Node} input @param {string} [help] */
export function field(label, input, help) {
  return h("label", { class: "field" }, h("span", null, label), input, help ? h("small", null, help) : null);
}

/**
 * A form that calls `submit` in place of loading a page. The answer never changes what was typed
 * after the request, so `submit` gets the data and not the fields.
 * @param {object} options
 * @param {string} [options.class]
 * @param {string} [options.key]
 * @param {(data: FormData) => unknown} options.submit
 * @param {(message: string) => void} [options.report]
 * @param {boolean} [options.isFinal] whether success removes the form, which then takes no text meanwhile
 * @param {string} [options.entry] the name of a field that takes one entry after another
 * @param {Child[]} children
 */
export function form({ submit, report, isFinal, entry, ...options }, ...children) {
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const element = /** @type {HTMLFormElement} */ (event.currentTarget);
    const data = new FormData(element);
    const send = () => {
      for (const field of textFields(element)) submittedTexts.set(field, String(data.get(field.name)));
      return submit(data);
    };
    const input = textFields(element).find(({ name }) => name === entry);
    return input ? sendEntry(input, send) : whileBusy(element, send, report);
  };
  const onbeforeinput = (/** @type {Event} */ event) => {
    if (isFinal && /** @type {Element} */ (event.currentTarget).hasAttribute("aria-busy")) event.preventDefault();
  };
  return h("form", { class: options.class, "data-key": options.key, onsubmit, onbeforeinput }, ...children);
}

/** Resolves once all entries so far were sent. @type {Promise<unknown>} */
let sentEntries = Promise.resolve();

/**
 * Empties a field at once for the next entry, and sends its text after the earlier entries.
 * @param {HTMLInputElement | HTMLTextAreaElement} input
 * @param {() => unknown} send
 */
function sendEntry(input, send) {
  const text = input.value;
  input.value = "";
  // The field may hold the next entry by the time that this one fails.
  sentEntries = sentEntries.then(send).catch((error) => keepText(describe(error), text));
}

/**
 * Shows typed text that is neither stored nor in a field, until the user closes it.
 * @param {string} why
 * @param {string} text
 */
export function keepText(why, text) {
  const close = button("Close", () => kept.remove());
  const lines = h("div", { class: "lines" }, h("p", null, why), command(text, "text"), close);
  const kept = toasts.appendChild(notice("bad", lines));
}

/** @param {Child} label @param {Kind | ""} kind */
export function submitButton(label, kind = "primary") {
  return h("button", { type: "submit", class: `button ${kind}` }, label);
}

/** The region that announces toasts. Add it to the document once. */
export const toasts = h("div", { class: "toasts", role: "status" });

/** @param {string} text @param {Tone} tone */
export function toast(text, tone = "good") {
  const element = toasts.appendChild(notice(tone, text));
  setTimeout(() => element.remove(), tone === "bad" ? ERROR_TOAST_MS : TOAST_MS);
}
