// Modal forms, and the browser's file dialogs.

import { button, form, notice, submitButton, toast } from "./components.js";
import { h, patch, textFields } from "./dom.js";

/**
 * Shows a modal form. Resolves to whether it was submitted with success.
 * @param {{title: string, action: string, kind?: "primary" | "danger", submit?: (data: FormData) => unknown, canCancel?: boolean}} options
 * @param {import("./dom.js").Child[]} children
 * @returns {Promise<boolean>}
 */
export function dialog({ title, action, kind = "primary", submit, canCancel = true }, ...children) {
  const problem = h("div", { role: "alert", hidden: true });
  const report = (/** @type {string} */ message) => {
    if (!element.open) return toast(message, "bad");
    problem.hidden = false;
    patch(problem, notice("bad", message));
  };
  const finish = async (/** @type {FormData} */ data) => {
    await submit?.(data);
    element.close("done");
  };
  const buttons = h(
    "div",
    { class: "row end" },
    canCancel && button("Cancel", () => element.close()),
    submitButton(action, kind),
  );
  const body = form({ submit: finish, report, isFinal: true }, h("h2", null, title), ...children, problem, buttons);
  const oncancel = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (await mayDiscard(element)) element.close();
  };
  // A browser ignores the refusal of a second `cancel` in a row, so the key is handled before that.
  const onkeydown = (/** @type {KeyboardEvent} */ event) => void (event.key === "Escape" && oncancel(event));
  /** @type {HTMLDialogElement} */
  const element = h("dialog", { "aria-label": title, oncancel, onkeydown }, body);
  document.body.append(element);
  element.showModal();
  return new Promise((resolve) => {
    element.onclose = () => {
      element.remove();
      resolve(element.returnValue === "done");
    };
  });
}

/**
 * Shows a result, which leaves nothing to cancel.
 * @param {string} title
 * @param {import("./dom.js").Child[]} children
 */
export function inform(title, ...children) {
  return dialog({ title, action: "Done", canCancel: false }, ...children);
}

/**
 * Asks before an action that cannot be undone. Resolves to whether the action was carried out.
 * @param {string} question
 * @param {string} action the label of the button
 * @param {() => unknown} submit
 * @param {import("./dom.js").Child[]} children
 */
export function confirmDanger(question, action, submit, ...children) {
  return dialog({ title: question, action, kind: "danger", submit }, ...children);
}

/** The fields of editors and dialogs whose text was changed and not saved. @param {ParentNode} [parent] */
export function unsavedFields(parent = document) {
  const changed = textFields(parent).filter((field) => field.value !== field.defaultValue);
  return changed.filter((field) => field.closest(".editor, dialog[open]"));
}

/** Undoes those changes, so that leaving the page asks no question. @param {ParentNode} [parent] */
export function discardEdits(parent = document) {
  for (const field of unsavedFields(parent)) field.form?.reset();
}

/**
 * Asks before typed text is lost. Resolves to whether none is left.
 * @param {ParentNode} [parent]
 */
export async function mayDiscard(parent = document) {
  if (unsavedFields(parent).length === 0) return true;
  const text = h("p", null, "The text that you typed has not been saved.");
  return confirmDanger("Discard your changes?", "Discard", () => discardEdits(parent), text);
}

/**
 * Lets the user choose files. Resolves to none if the user cancels.
 * @param {boolean | "folder"} multiple `folder` chooses all files below one folder
 * @returns {Promise<File[]>}
 */
export function chooseFiles(multiple) {
  return new Promise((resolve) => {
    const input = h("input", { type: "file", multiple: Boolean(multiple), webkitdirectory: multiple === "folder" });
    input.onchange = () => resolve([...(input.files ?? [])]);
    input.oncancel = () => resolve([]);
    input.click();
  });
}

/**
 * Saves bytes as a file. Their type keeps the browser from showing them as a page.
 * @param {string} name
 * @param {Uint8Array<ArrayBuffer> | Blob} bytes
 */
export function saveFile(name, bytes) {
  const href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
