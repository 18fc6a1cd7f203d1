// The fragment of the page's URL, which holds the commands that reproduce a moment.

/** @param {string} commands */
export function toFragment(commands) {
  const encoded = encodeURIComponent(commands);
  return `#${encoded.replaceAll("%20", "+").replaceAll("%3B", ";").replaceAll("%3D", "=")}`;
}

/** A fragment with a broken escape is left as it is, for the simulator to refuse. @param {string} fragment */
export function fromFragment(fragment) {
  const text = fragment.slice(1).replaceAll("+", " ");
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** The interval between two writes of the URL while a run moves. Safari refuses more than 100 in 30 seconds. */
const WRITE_INTERVAL_MS = 400;
const LAST_MOMENT = "synod-lab-moment";

/** Keeps the URL at the moment on the screen. */
export class Address {
  #written = location.hash;
  #wanted = location.hash;
  #timer = 0;

  /** @param {AbortSignal} closing */
  constructor(closing) {
    closing.addEventListener("abort", () => clearTimeout(this.#timer));
    // A reload has chosen its URL before the page hears of it, and that URL may be one interval old.
    addEventListener("pagehide", () => sessionStorage.setItem(LAST_MOMENT, this.#wanted), { signal: closing });
  }

  /** @param {string} commands @param {boolean} isMoving */
  show(commands, isMoving) {
    this.#wanted = toFragment(commands);
    if (isMoving) this.#timer ||= setTimeout(() => this.#write(), WRITE_INTERVAL_MS);
    else this.#write();
  }

  #write() {
    clearTimeout(this.#timer);
    this.#timer = 0;
    // Any other fragment is a link that the user has just followed, and that the page has yet to open.
    if (location.hash !== this.#written || location.hash === this.#wanted) return;
    history.replaceState(null, "", this.#wanted);
    this.#written = location.hash;
  }
}

/** After a reload, puts the last moment that was on the screen into the URL. */
export function restoreAddress() {
  const [navigation] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType("navigation"));
  try {
    const fragment = sessionStorage.getItem(LAST_MOMENT);
    sessionStorage.removeItem(LAST_MOMENT);
    if (fragment && navigation?.type === "reload") history.replaceState(null, "", fragment);
  } catch {
    // The browser blocks storage, so the URL decides.
  }
}
