// Components for browsing and editing keys, rows and files.

import { hexDump, toBytes, toText, visible } from "./bytes.js";
import { button, form, keepText, output, submitButton } from "./components.js";
import { chooseFiles, confirmDanger, inform, saveFile } from "./dialog.js";
import { h } from "./dom.js";
import { formatBytes } from "./format.js";
import { icon } from "./icons.js";

/** @typedef {import("./dom.js").Child} Child */

/** Longer text makes a text area slow. */
const MAX_EDITED_BYTES = 256 << 10;
export const MAX_PREVIEW_BYTES = 64 << 10;
/** The most bytes of a value that a page fetches for `valueView`. */
export const MAX_VIEWED_BYTES = 1 << 20;
const MAX_DUMPED_BYTES = 2048;
/** The first bytes of PNG, JPEG, GIF and WebP, read as Latin-1. SVG can hold scripts, and is shown as text. */
const IMAGE_START = /^(\x89PNG\r\n|\xff\xd8\xff|GIF8[79]a|RIFF.{4}WEBP)/s;
/** Maximum width and height of a preview. */
const MAX_IMAGE_PIXELS = 1600;
/** The start of a JSON object or array. A section of an INI file, such as `[main]`, does not match. */
const JSON_START = /^\s*(\{|\[\s*["{[\]\d-])/;

/**
 * A form for narrowing a list.
 * @param {string} label
 * @param {string} text the current search
 * @param {(text: string) => void} search
 * @param {Child[]} before further controls
 */
export function searchForm(label, text, search, ...before) {
  const attributes = { type: "search", name: "text", class: "grow", value: text, placeholder: label };
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  const input = h("input", { ...attributes, ...plain, "aria-label": label });
  const submit = (/** @type {FormData} */ data) => search(String(data.get("text")));
  return form({ class: "row", submit }, ...before, input, submitButton("Search", ""));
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
  return h("span", { class: "clip mono" }, visible(value.slice(0, 200).replace(/\s+/g, " ").trim()));
}

/**
 * Like `valueCell`, for bytes that may be only the start of a value.
 * @param {Uint8Array} bytes
 * @param {number} totalBytes
 */
export function startCell(bytes, totalBytes) {
  const start = bytes.subarray(0, MAX_DUMPED_BYTES);
  return valueCell(toText(start, start.length < totalBytes) ?? { hex: "" });
}

/**
 * The start of a value that has no page of its own. A click shows the rest.
 * @param {Uint8Array} bytes
 */
export function openableCell(bytes) {
  const { className, textContent } = startCell(bytes, bytes.length);
  const onclick = () => inform("Value", ...valueView("value", bytes, bytes.length));
  return h(
    "button",
    { type: "button", class: `${className} openable`, "aria-haspopup": "dialog", onclick },
    textContent,
  );
}

/** @param {import("./bytes.js").Datum} value */
export function sizeCell(value) {
  return formatBytes(typeof value === "string" ? toBytes(value).length : value.hex.length / 2);
}

/** @param {Uint8Array} bytes the start of a file */
export function isImage(bytes) {
  return IMAGE_START.test(String.fromCharCode(...bytes.subarray(0, 12)));
}

/**
 * Draws an image on a canvas, since the content security policy allows no `img` from a blob.
 * @param {Uint8Array} bytes
 */
function image(bytes) {
  // The key makes `patch` use this canvas, and not an earlier one.
  const canvas = h("canvas", { class: "image", role: "img", "aria-label": "Contents", "data-key": Math.random() });
  const draw = (/** @type {ImageBitmap} */ bitmap) => {
    const scale = Math.min(MAX_IMAGE_PIXELS / Math.max(bitmap.width, bitmap.height), 1);
    canvas.width = Math.ceil(bitmap.width * scale);
    canvas.height = Math.ceil(bitmap.height * scale);
    canvas.getContext("2d")?.drawImage(bitmap, 0, 0, canvas.width, canvas.height);
    bitmap.close();
  };
  const fail = () => canvas.replaceWith(h("p", { class: "muted" }, "The browser cannot decode this image."));
  createImageBitmap(new Blob([bytes.slice()])).then(draw, fail);
  return canvas;
}

/**
 * Shows a complete image, or the start of other bytes as text or in hexadecimal.
 * @param {Uint8Array} bytes
 * @param {number} totalBytes the size of the whole, if `bytes` is only its start
 */
export function preview(bytes, totalBytes = bytes.length, advice = "Download it to see the rest.") {
  if (bytes.length === totalBytes && isImage(bytes)) return [image(bytes)];
  const text = toText(bytes.subarray(0, MAX_PREVIEW_BYTES), totalBytes > MAX_PREVIEW_BYTES);
  const shownBytes = Math.min(text === null ? MAX_DUMPED_BYTES : MAX_PREVIEW_BYTES, bytes.length);
  const note = `The first ${formatBytes(shownBytes)} of ${formatBytes(totalBytes)}. ${advice}`;
  return [
    text === null ? output("Contents", hexDump(bytes.subarray(0, shownBytes)), "hex") : output("Contents", text),
    totalBytes > shownBytes && h("small", null, note),
  ];
}

/**
 * Shows a value that cannot be edited.
 * @param {string} name the file name for a download
 * @param {Uint8Array} bytes
 * @param {number} totalBytes the size of the whole, if `bytes` is only its start
 */
export function valueView(name, bytes, totalBytes) {
  if (bytes.length < totalBytes) return preview(bytes, totalBytes, "Read the rest with a client.");
  const download = button([icon("download"), "Download"], () => saveFile(name, bytes.slice()));
  return [...preview(bytes), h("div", { class: "row" }, download)];
}

/**
 * The parser's complaint about `text`, or null if it is valid JSON.
 * @param {string} text
 */
function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/** A line on whether text that looks like JSON is valid. @param {string} text */
function jsonVerdict(text) {
  if (!JSON_START.test(text)) return "";
  const error = jsonError(text);
  return error === null ? "Valid JSON" : `Not valid JSON: ${error}`;
}

/**
 * A text area that checks JSON while the user types.
 * @param {string} text
 */
export function valueInput(text, rows = 6, readonly = false) {
  const oninput = (/** @type {Event} */ event) => {
    const area = /** @type {HTMLTextAreaElement} */ (event.currentTarget);
    area.nextElementSibling?.replaceChildren(jsonVerdict(area.value));
  };
  const area = h(
    "textarea",
    { name: "value", rows, readonly, spellcheck: "false", "aria-label": "Value", oninput },
    text,
  );
  return h("div", { class: "field" }, area, h("small", null, jsonVerdict(text)));
}

/**
 * Runs `save`, and keeps what is typed meanwhile if the page then shows something else: a value that
 * another client has written since, or a failure. That text may not stay in the editor, because the
 * next save would overwrite a value that the user has never seen.
 * @param {() => Promise<void>} save
 */
async function keepingLaterText(save) {
  /** @type {Map<HTMLTextAreaElement, string>} */
  const typed = new Map();
  const note = (/** @type {Event} */ { target }) => {
    if (target instanceof HTMLTextAreaElement && target.closest(".editor")) typed.set(target, target.value);
  };
  addEventListener("input", note);
  await save().finally(() => removeEventListener("input", note));

  for (const [area, text] of typed) {
    if (!area.isConnected || area.value !== text) keepText("What you typed during the save is not stored:", text);
  }
}

/**
 * A form that edits a value. One that a text area would alter or handle slowly can only be
 * replaced from a file.
 * @param {object} options
 * @param {string} options.name the file name for a download
 * @param {Uint8Array<ArrayBuffer>} options.bytes
 * @param {((value: Blob) => Promise<void>) | null} options.save resolves once the page shows the saved value; null
 *   if the user may only read
 */
export function valueEditor({ name, bytes, save }) {
  const text = bytes.length <= MAX_EDITED_BYTES ? toText(bytes) : null;
  // A text area turns every carriage return into a line feed.
  const isEditable = text !== null && !text.includes("\r");
  const wasJson = isEditable && JSON_START.test(text) && jsonError(text) === null;
  const replace = async () => {
    const [file] = await chooseFiles(false);
    if (file) await save?.(file);
  };
  const submit = async (/** @type {FormData} */ data) => {
    const typed = String(data.get("value"));
    // Any bytes are a valid value, so broken JSON gets a question and no refusal.
    const error = wasJson ? jsonError(typed) : null;
    if (error && !(await confirmDanger("This is no longer valid JSON", "Save anyway", () => {}, h("p", null, error))))
      return;
    await keepingLaterText(async () => save?.(new Blob([typed])));
  };
  return form(
    { class: "editor", key: name, submit },
    isEditable ? valueInput(text, Math.min(Math.max(text.split("\n").length + 1, 8), 24), !save) : preview(bytes),
    h(
      "div",
      { class: "row" },
      save && isEditable && submitButton("Save"),
      save && button([icon("upload"), "Replace from file"], replace),
      button([icon("download"), "Download"], () => saveFile(name, bytes)),
    ),
  );
}
