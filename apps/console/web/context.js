// The object that a page's function receives.

import { describe, notice } from "./components.js";
import { patch } from "./dom.js";
import { request, requestJson } from "./request.js";

/** @typedef {import("./request.js").Options} Options */
/** @typedef {Record<string, string | number | null | undefined>} Params */

/**
 * Resolves after `ms`, and once the tab is visible: a hidden tab causes no load.
 * @param {number} ms
 */
export async function pause(ms) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/** One visit to a page, from opening it until its address changes. */
export class Page {
  #visit;
  #isShown = false;

  /**
   * @param {object} visit
   * @param {string} visit.name the service
   * @param {URLSearchParams} visit.params
   * @param {AbortSignal} visit.signal
   * @param {string[]} visit.readable
   * @param {HTMLElement} visit.main
   * @param {HTMLElement} visit.banner
   * @param {() => void} visit.onFirstShow
   * @param {() => void} visit.reload
   */
  constructor(visit) {
    this.#visit = visit;
    this.params = visit.params;
    this.signal = visit.signal;
    this.reload = visit.reload;
    /** The prefixes of this service that the user may read, sorted. The empty one covers all. */
    this.readable = visit.readable;
  }

  /** @param {Params} params */
  link(params = {}) {
    const given = Object.entries(params).filter(([, value]) => value !== null && value !== undefined);
    const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
    return `#/${this.#visit.name}${given.length > 0 ? "?" : ""}${String(query).replaceAll("%2F", "/")}`;
  }

  /** @param {Params} params */
  go(params = {}) {
    if (this.signal.aborted) return;
    const link = this.link(params);
    if (link === location.hash) this.reload();
    else location.hash = link;
  }

  /** @param {import("./dom.js").Child[]} children */
  show(...children) {
    if (this.signal.aborted) return;
    patch(this.#visit.main, ...children);
    if (!this.#isShown) this.#visit.onFirstShow();
    this.#isShown = true;
  }

  /**
   * Leaving the page cancels reads, but not changes.
   * @param {Options} options
   */
  #cancellable(options) {
    const isRead = options.method === undefined && options.json === undefined;
    return isRead ? { signal: this.signal, ...options } : options;
  }

  /** @param {string} path @param {Options} options */
  request(path, options = {}) {
    return request(path, this.#cancellable(options));
  }

  /**
   * @template Answer
   * @param {string} path
   * @param {Options} options
   * @returns {Promise<Answer>}
   */
  json(path, options = {}) {
    return requestJson(path, this.#cancellable(options));
  }

  /** @param {number} intervalMs @param {() => unknown} task */
  async poll(intervalMs, task) {
    await task();
    void this.#repeat(intervalMs, task);
  }

  /** @param {number} intervalMs @param {() => unknown} task */
  async #repeat(intervalMs, task) {
    for (await pause(intervalMs); !this.signal.aborted; await pause(intervalMs)) {
      let problem = null;
      try {
        await task();
      } catch (error) {
        problem = notice("warn", `This page is out of date. ${describe(error)}`);
      }
      if (!this.signal.aborted) patch(this.#visit.banner, problem);
    }
  }
}
