// The object that a page's function receives.

import { toBytes } from "./bytes.js";
import { describe, notice } from "./components.js";
import { discardEdits } from "./dialog.js";
import { patch } from "./dom.js";
import { request, requestJson } from "./request.js";

/** @typedef {import("./request.js").Options} Options */
/** @typedef {import("./shell.js").Session} Session */
/** @typedef {"read" | "write" | "admin"} Kind */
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

/**
 * The prefixes of a service on which the user has a permission, sorted. None begins with another.
 * @param {Session} session
 * @param {Kind} wanted
 * @param {string} name
 */
export function permittedPrefixes({ permissions }, wanted, name) {
  const matching = permissions.filter(
    ({ kind, service }) => [wanted, "admin"].includes(kind) && [name, "*"].includes(service),
  );
  const prefixes = [...new Set(matching.map(({ prefix }) => prefix))].sort();
  return prefixes.filter((prefix) => !prefixes.some((other) => other !== prefix && prefix.startsWith(other)));
}

/** The secrets of each service. @type {Record<string, string[]>} */
const secrets = {};

/** One visit to a page, from opening it until its address changes. */
export class Page {
  #visit;
  #isShown = false;

  /**
   * @param {object} visit
   * @param {string} visit.name the service
   * @param {URLSearchParams} visit.params
   * @param {AbortSignal} visit.signal
   * @param {Session} visit.session
   * @param {HTMLElement} visit.main
   * @param {HTMLElement} visit.banner
   * @param {() => void} visit.onFirstShow
   * @param {() => Promise<void>} visit.reload
   */
  constructor(visit) {
    this.#visit = visit;
    this.name = visit.name;
    this.params = visit.params;
    this.signal = visit.signal;
    this.reload = visit.reload;
    /** The prefixes of this service that the user may read, sorted. The empty one covers all. */
    this.readable = permittedPrefixes(visit.session, "read", visit.name);
    /** Whether the connection can have a user. */
    this.hasLogin = visit.session.user !== null || visit.session.can_log_in;
    /** The passwords that the user has typed for this service. They are kept in memory only. */
    this.secrets = secrets[visit.name] ??= [];
  }

  /** Whether the page has shown anything. */
  get isShown() {
    return this.#isShown;
  }

  /**
   * Whether to offer an action. The node checks each request itself.
   * @param {Kind} kind
   * @param {import("./bytes.js").Datum} [name] a name or prefix in this service; without it, any name
   */
  may(kind, name) {
    const { session, name: service } = this.#visit;
    // Ranges that the etcd API has granted are not among the permissions.
    if (service === "kv" && kind === "write" && session.writes_key_ranges) return true;
    const text = name === undefined ? null : new TextDecoder().decode(toBytes(name));
    return permittedPrefixes(session, kind, service).some((prefix) => text === null || text.startsWith(prefix));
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
    // A page moves on by itself only after an action, such as the deletion of the edited key.
    discardEdits();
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
