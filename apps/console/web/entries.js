// Components for browsing and editing keys, rows and files.

import { hexDump, toBytes, toText, visible } from "./bytes.js";
import { button, form, output, submitButton } from "./components.js";
import { chooseFiles, saveFile } from "./dialog.js";
import { h } from "./dom.js";
import { formatBytes } from "./format.js";
import { icon } from "./icons.js";

/** @typedef {import("./dom.js").Child} Child */

/** Longer text makes a text area slow. */
const MAX_EDITED_BYTES = 256 << 10;
export const MAX_PREVIEW_BYTES = 64 << 10;
const MAX_DUMPED_BYTES = 2048;

/**
 * A form for narrowing a list to a prefix.
 * @param {string} label
 * @param {string} prefix
 * @param {(prefix: string) => void} search
 * @param {Child[]} before further controls
 */
export function prefixSearch(label, prefix, search, ...before) {
  const attributes = {
    type: "search",
    name: "prefix",
    class: "grow",
    value: prefix,
    autocomplete: "off",
    autocapitalize: "off",
  };
  const input = h("input", { ...attributes, placeholder: label, "aria-label": label, spellcheck: "false" });
  const submit = (/** @type {FormData} */ data) => search(String(data.get("prefix")));
  return form({ class: "row", submit }, ...before, input, submitButton("Filter", ""));
}

/** The address of the page before each one that was offered as the next. @type {Map<string, string>} */
const previousPages = new Map();

/**
 * Links between the pages of a list that can only be read forwards.
 * @param {Child} summary
 * @param {string | null} first the link to the first page, unless this is it
 * @param {string | null} next
 */
export function pager(summary, first, next) {
  if (next) previousPages.set(new URL(next, location.href).hash, location.hash);
  const previous = first && previousPages.get(location.hash);
  const link = (/** @type {string} */ label, /** @type {string | null | undefined} */ href) =>
    href ? h("a", { class: "button", href }, label) : h("button", { class: "button", disabled: true }, label);
  const links = [first && !previous ? link("First", first) : link("Previous", previous), link("Next", next)];
  return h("div", { class: "row" }, h("small", { class: "grow" }, summary), first || next ? links : null);
}

/**
 * The start of a value, for a table.
 * @param {import("./bytes.js").Datum} value
 */
export function valueCell(value) {
  if (typeof value !== "string" || value.includes("\0")) return h("span", { class: "clip muted" }, "Binary data");
  if (value === "") return h("span", { class: "clip muted" }, "Empty");
  return h("span", { class: "clip mono" }, visible(value.slice(0, 200).replace(/\s+/g, " ")));
}

/** @param {import("./bytes.js").Datum} value */
export function sizeCell(value) {
  return formatBytes(typeof value === "string" ? toBytes(value).length : value.hex.length / 2);
}

/**
 * Shows the start of some bytes as text, or else in hexadecimal.
 * @param {Uint8Array} bytes
 * @param {number} totalBytes the size of the whole, if `bytes` is only its start
 */
export function preview(bytes, totalBytes = bytes.length) {
  const text = toText(bytes.subarray(0, MAX_PREVIEW_BYTES), totalBytes > MAX_PREVIEW_BYTES);
  const shownBytes = text === null ? MAX_DUMPED_BYTES : MAX_PREVIEW_BYTES;
  const note = `The first ${formatBytes(shownBytes)} of ${formatBytes(totalBytes)}. Download it to see the rest.`;
  return [
    text === null ? output("Contents", hexDump(bytes.subarray(0, shownBytes)), "hex") : output("Contents", text),
    totalBytes > shownBytes && h("small", null, note),
  ];
}

/** @param {string} text */
export function valueInput(text, rows = 6) {
  return h("textarea", { name: "value", rows, spellcheck: "false", "aria-label": "Value" }, text);
}

/**
 * A form that edits a value. One that a text area would alter or handle slowly can only be
 * replaced from a file.
 * @param {object} options
 * @param {string} options.name the file name for a download
 * @param {string} options.version identifies what was read; a new version discards typed text
 * @param {Uint8Array<ArrayBuffer>} options.bytes
 * @param {(value: Blob) => Promise<void>} options.save
 */
export function valueEditor({ name, version, bytes, save }) {
  const text = bytes.length <= MAX_EDITED_BYTES ? toText(bytes) : null;
  // A text area turns every carriage return into a line feed.
  const isEditable = text !== null && !text.includes("\r");
  const replace = async () => {
    const [file] = await chooseFiles(false);
    if (file) await save(file);
  };
  /** @param {FormData} _ @param {HTMLFormElement} element */
  const submit = (_, element) => save(new Blob([element.querySelector("textarea")?.value ?? ""]));
  return form(
    { key: version, submit },
    isEditable ? valueInput(text, Math.min(Math.max(text.split("\n").length + 1, 8), 24)) : preview(bytes),
    h(
      "div",
      { class: "row" },
      isEditable && submitButton("Save"),
      button([icon("upload"), "Replace from file"], replace),
      button([icon("download"), "Download"], () => saveFile(name, bytes)),
    ),
  );
}
