// The output of a task in the console: a live tail, and a download.

import { button, card, describe, h, icon, notice, output, saveFile } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("./page.js").Task} Task */

/** The length of the tail of each log that is kept. */
const LOG_LENGTH = 128 << 10;
/** The escape sequences of terminals (ECMA-48): control sequences, commands such as titles, and all others. */
// eslint-disable-next-line no-control-regex -- these characters are what it looks for
const ESCAPES = /\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(\x07|\x1b\\)|[ -/]*[0-~])/g;

/**
 * The text that a terminal would leave on the screen, roughly.
 * @param {string} text
 */
function plainText(text) {
  const lines = text.replace(ESCAPES, "").split("\n");
  // A progress bar returns to the start of its line, and writes over it.
  return lines.map((line) => line.split("\r").findLast(Boolean) ?? "").join("\n");
}

/** The tail of one of a task's logs. */
export class Log {
  text = "";
  /** @type {string | null} */
  problem = null;
  #offset = String(-LOG_LENGTH);
  #decoder = new TextDecoder();

  /** @param {string} title @param {"stdout" | "stderr"} file */
  constructor(title, file) {
    this.title = title;
    this.file = file;
  }

  /** @param {Page} page @param {Task} task @param {string} offset negative to count from the end */
  async #read(page, { agent, container }, offset) {
    const response = await page.request(
      `/tasks/log?${new URLSearchParams({ agent, container, file: this.file, offset })}`,
    );
    return { bytes: await response.arrayBuffer(), next: response.headers.get("synod-next-offset") ?? offset };
  }

  /** Saves all that the agent has kept, with its escape sequences. @param {Page} page @param {Task} task */
  async #download(page, task) {
    // The end is fixed first, because a task may write faster than its log can be read.
    const end = Number((await this.#read(page, task, "-1")).next);
    const pieces = [];
    for (let offset = 0; offset < end;) {
      const { bytes, next } = await this.#read(page, task, String(offset));
      if (Number(next) <= offset) break;
      pieces.push(bytes);
      offset = Number(next);
    }
    saveFile(`${task.id}.${this.file}.log`, new Blob(pieces));
  }

  /** @param {Page} page @param {Task} task */
  async advance(page, task) {
    try {
      const { bytes, next } = await this.#read(page, task, this.#offset);
      // A log that grows faster than it can be shown is read from its end again.
      const isBehind = bytes.byteLength > LOG_LENGTH;
      if (this.#offset.startsWith("-")) this.text = "";
      this.#offset = isBehind ? String(-LOG_LENGTH) : next;
      this.text = (this.text + this.#decoder.decode(bytes, { stream: true })).slice(-LOG_LENGTH);
      this.problem = null;
    } catch (error) {
      this.problem = describe(error);
    }
  }

  /** @param {Page} page @param {Task} task */
  card(page, task) {
    const isLive = !task.has_ended && !this.problem;
    const text = plainText(this.text);
    return card(
      [this.title, isLive && h("small", null, "Live")],
      text
        ? output(this.title, text, "follow")
        : !this.problem && h("p", { class: "muted" }, isLive ? "Nothing yet." : "Nothing."),
      this.problem && notice("warn", this.problem),
      this.text !== "" &&
        h(
          "div",
          { class: "row" },
          button([icon("download"), "Download"], () => this.#download(page, task)),
        ),
    );
  }
}
