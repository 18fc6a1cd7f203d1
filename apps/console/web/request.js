// Requests to the node that served the page.

/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {unknown} [json] the body, to be sent as JSON; implies POST
 * @property {BodyInit} [body]
 * @property {Record<string, string>} [headers]
 * @property {number[]} [allow] statuses besides 2xx that are no error
 * @property {AbortSignal} [signal]
 */

/** Tells the node to answer without a redirect and without the browser's login dialog. */
const MARK = "synod-console";

/** Dispatched on `window` when the node asks for a login. */
export const LOGGED_OUT = "synod-logged-out";

/** The uploads of this tab. They go on while the user browses. @type {Set<{path: string, size: number, sent: number}>} */
export const uploads = new Set();

/** A request that failed. The status is 0 if no response arrived. */
export class RequestError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * The address of one of the node's routes. A proxy may serve the node at a sub-path.
 * @param {string} path such as `/status`
 */
export function locate(path) {
  // A browser would remove such a name, and send the request to another route.
  if (/\/\.\.?(\/|$)/.test(path.split("?")[0] ?? "")) throw new RequestError(400, "the names . and .. are not allowed");
  return new URL(path.startsWith("/") ? `.${path}` : path, location.href).href;
}

/** @param {string} method */
function unanswered(method) {
  const outcome = method === "GET" ? "" : "; the request may or may not have taken effect";
  return new RequestError(0, `this node does not answer${outcome}`);
}

/** @param {string} method @param {number} status @param {string} body */
function refused(method, status, body) {
  if (status === 401) dispatchEvent(new Event(LOGGED_OUT));
  const fallback = `the node answered with status ${status}`;
  // Errors in HTML come from a proxy. With these two statuses it reports that it got no answer.
  if (body.trimStart().startsWith("<"))
    return [502, 504].includes(status)
      ? unanswered(method)
      : new RequestError(status, `a proxy answered with status ${status}`);
  try {
    const parsed = JSON.parse(body);
    return new RequestError(status, parsed.error ?? parsed.RemoteException?.message ?? fallback);
  } catch {
    return new RequestError(status, body.trim().slice(0, 200) || fallback);
  }
}

/**
 * @param {string} path
 * @param {Options} [options]
 */
export async function request(path, { json, allow = [], ...options } = {}) {
  const headers = new Headers({ [MARK]: "1", ...options.headers });
  if (json !== undefined) headers.set("content-type", "application/json");
  const method = options.method ?? (json === undefined ? "GET" : "POST");
  const body = json === undefined ? options.body : JSON.stringify(json);
  const sent = fetch(locate(path), { ...options, method, headers, body, cache: "no-store" });
  const response = await sent.catch((error) => {
    throw error.name === "AbortError" ? error : unanswered(method);
  });
  if (response.ok || allow.includes(response.status)) return response;
  throw refused(method, response.status, await response.text());
}

/**
 * @template Answer
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Answer>}
 */
export async function requestJson(path, options) {
  return (await request(path, options)).json();
}

/**
 * Sends a file with PUT, and reports the progress, which `fetch` cannot do.
 * @param {string} path
 * @param {Blob} file
 * @param {(sentBytes: number) => void} onProgress
 * @returns {Promise<void>}
 */
export function upload(path, file, onProgress) {
  return new Promise((resolve, reject) => {
    const transfer = new XMLHttpRequest();
    transfer.open("PUT", locate(path));
    transfer.setRequestHeader(MARK, "1");
    transfer.upload.onprogress = (event) => onProgress(event.loaded);
    transfer.onerror = () => reject(unanswered("PUT"));
    transfer.onload = () =>
      transfer.status < 300 ? resolve() : reject(refused("PUT", transfer.status, transfer.responseText));
    transfer.send(file);
  });
}
