// Sends the console's commands to Redis, and shows the value of one key, of any type.

import { MAX_VIEWED_BYTES, RequestError, card, empty, facts, formatBytes, formatCount } from "/console/kit.js";
import { formatDuration, h, header, keyParams, openableCell, pager, plural, table, toBytes } from "/console/kit.js";
import { toText, valueView, visible } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("/console/kit.js").Child} Child */
/** @typedef {(string | number | Uint8Array)[]} Command */
/** @typedef {any} Reply Bytes, a number, null, or a list of replies. */
/** @typedef {{rows: Child[][], next: string | null}} Elements */
/** @typedef {(page: Page, key: Uint8Array, from: string | null, count: number) => Promise<Elements>} Fetch */
/**
 * @typedef {object} Type
 * @property {string} title
 * @property {string} length the command that returns the length
 * @property {[string, string?]} [unit] the singular and plural of a collection's elements
 * @property {string[]} [columns]
 * @property {Fetch} [fetch]
 */

const PAGE_ELEMENTS = 50;
const TOO_LARGE = 413;

/** The service has a password, and the tab has none or a wrong one. */
export class NeedsPassword extends Error {}

/** @param {Reply} reply */
export const asText = (reply) => new TextDecoder().decode(reply);

/**
 * Runs commands in the database that the address names, and returns their replies. The first error is thrown.
 * @param {Page} page
 * @param {Command[]} commands
 * @returns {Promise<Reply[]>}
 */
export async function read(page, commands) {
  const database = page.params.get("db");
  const setup = [...page.secrets.map((password) => ["AUTH", password]), ...(database ? [["SELECT", database]] : [])];
  const encode = (/** @type {Command[number]} */ argument) =>
    argument instanceof Uint8Array ? (toText(argument) ?? [...argument]) : String(argument);
  const json = [...setup, ...commands].map((command) => command.map(encode));
  const response = await page.request(`/${page.name}/read`, { json, signal: page.signal });
  const input = { bytes: new Uint8Array(await response.arrayBuffer()), offset: 0 };
  return json.map(() => parse(input)).slice(setup.length);
}

/**
 * Takes one reply of RESP2.
 * @param {{bytes: Uint8Array, offset: number}} input
 * @returns {Reply}
 */
function parse(input) {
  const end = input.bytes.indexOf(0x0a, input.offset);
  const kind = String.fromCharCode(input.bytes[input.offset] ?? 0);
  const line = input.bytes.subarray(input.offset + 1, end - 1);
  const number = Number(asText(line));
  input.offset = end + 1;
  if (kind === "+") return line;
  if (kind === ":") return number;
  if (kind === "-") {
    const [, code, message = ""] = /^(\S*) ?(.*)$/.exec(asText(line)) ?? [];
    throw code === "NOAUTH" || code === "WRONGPASS"
      ? new NeedsPassword("wrong password")
      : new RequestError(400, message);
  }
  if (number < 0) return null;
  if (kind === "*") return Array.from({ length: number }, () => parse(input));
  input.offset += number + 2;
  return input.bytes.subarray(end + 1, end + 1 + number);
}

/** @param {Reply[]} flat @returns {[Reply, Reply][]} */
function pairs(flat) {
  return flat.flatMap((first, index) => (index % 2 === 0 ? [[first, flat[index + 1]]] : []));
}

/** @param {unknown} error */
export const isTooLarge = (error) => error instanceof RequestError && error.status === TOO_LARGE;
const tooLargeCell = () => h("span", { class: "clip muted" }, "Above 2 MiB. Read it with a client of Redis.");

/**
 * Reads a collection whose elements have positions. An element that is too large is passed over.
 * @param {string} name the command
 * @param {string[]} options
 * @param {(reply: Reply[]) => Child[][]} toRows
 * @returns {Fetch}
 */
function byPosition(name, options, toRows) {
  return async (page, key, from, count) => {
    const start = Number(from);
    const rows = await read(page, [[name, key, start, start + count - 1, ...options]]).then(
      ([reply]) => toRows(reply),
      (error) => (count === 1 && isTooLarge(error) ? [[tooLargeCell()]] : Promise.reject(error)),
    );
    const next = rows.length === count ? String(start + count) : null;
    return { rows: rows.map((cells, index) => [start + index, ...cells]), next };
  };
}

/** @param {Reply} cursor */
const nextCursor = (cursor) => (asText(cursor) === "0" ? null : asText(cursor));

/** @type {Fetch} */
async function fetchFields(page, key, from, count) {
  const scan = (/** @type {string[]} */ ...options) =>
    read(page, [["HSCAN", key, from ?? 0, "COUNT", count, ...options]]);
  try {
    const [[cursor, flat]] = await scan();
    return { rows: pairs(flat).map((pair) => pair.map((part) => openableCell(part))), next: nextCursor(cursor) };
  } catch (error) {
    if (count > 1 || !isTooLarge(error)) throw error;
    const [[cursor, names]] = await scan("NOVALUES");
    const unread = () => h("span", { class: "clip muted" }, "These values exceed 2 MiB. Read them with HGET.");
    return { rows: names.map((/** @type {Reply} */ name) => [openableCell(name), unread()]), next: nextCursor(cursor) };
  }
}

/** @type {Fetch} */
async function fetchMembers(page, key, from, count) {
  const [[cursor, members]] = await read(page, [["SSCAN", key, from ?? 0, "COUNT", count]]);
  return { rows: members.map((/** @type {Reply} */ member) => [openableCell(member)]), next: nextCursor(cursor) };
}

/** @type {Fetch} */
async function fetchEntries(page, key, from, count) {
  /** @type {[Reply, Reply[]][][]} */
  const [entries = []] = await read(page, [["XRANGE", key, from ? `(${from}` : "-", "+", "COUNT", count]]);
  const rows = entries.flatMap(([id, fields]) =>
    pairs(fields).map(([name, value], index) => [index === 0 && asText(id), openableCell(name), openableCell(value)]),
  );
  return { rows, next: entries.length === count ? asText(entries.at(-1)?.[0]) : null };
}

const fetchItems = byPosition("LRANGE", [], (items) => items.map((item) => [openableCell(item)]));
const fetchScores = byPosition("ZRANGE", ["WITHSCORES"], (flat) =>
  pairs(flat).map(([member, score]) => [openableCell(member), asText(score)]),
);

/** The types of values, by the replies of `TYPE`. */
export const TYPES = new Map(
  /** @type {[string, Type][]} */ ([
    ["string", { title: "String", length: "STRLEN" }],
    ["list", { title: "List", length: "LLEN", unit: ["item"], columns: ["Index", "Item"], fetch: fetchItems }],
    ["hash", { title: "Hash", length: "HLEN", unit: ["field"], columns: ["Field", "Value"], fetch: fetchFields }],
    ["set", { title: "Set", length: "SCARD", unit: ["member"], columns: ["Member"], fetch: fetchMembers }],
    [
      "zset",
      {
        title: "Sorted set",
        length: "ZCARD",
        unit: ["member"],
        columns: ["Rank", "Member", "Score"],
        fetch: fetchScores,
      },
    ],
    [
      "stream",
      {
        title: "Stream",
        length: "XLEN",
        unit: ["entry", "entries"],
        columns: ["Id", "Field", "Value"],
        fetch: fetchEntries,
      },
    ],
  ]),
);

/** @param {Page} page @param {import("/console/kit.js").KeyBrowser} browser @param {import("/console/kit.js").Datum} name */
export async function showKey(page, browser, name) {
  const key = toBytes(name);
  const title = header(browser.trail(name, true));
  const [typeName, ttlMs, memoryBytes] = await read(page, [
    ["TYPE", key],
    ["PTTL", key],
    ["MEMORY", "USAGE", key],
  ]);
  const type = TYPES.get(asText(typeName));
  if (!type) return page.show(title, card(null, empty("No such key", "It may have expired or been deleted.")));

  const [length] = await read(page, [[type.length, key]]);
  const summary = facts([
    ["Type", type.title],
    ["Length", type.unit ? formatCount(length) : formatBytes(length)],
    ["Memory", formatBytes(memoryBytes)],
    ["Expires", ttlMs < 0 ? "never" : `in ${formatDuration(ttlMs)}`],
  ]);
  if (!type.fetch || !type.unit) {
    const [start] = await read(page, [["GETRANGE", key, 0, MAX_VIEWED_BYTES - 1]]);
    return page.show(title, card(null, summary), card("Value", valueView(visible(name), start, length)));
  }

  // The node refuses a large reply, so large elements are read fewer at a time.
  const from = page.params.get("from");
  let elements = null;
  for (let count = PAGE_ELEMENTS; !elements; count = Math.ceil(count / 8)) {
    elements = await type
      .fetch(page, key, from, count)
      .catch((error) => (count > 1 && isTooLarge(error) ? null : Promise.reject(error)));
  }
  // A full page may be the last one. An element that is too large to read counts as a further one.
  const further = elements.next && (await type.fetch(page, key, elements.next, 1).catch(() => null));
  if (further && further.rows.length === 0 && further.next === null) elements.next = null;

  const link = (/** @type {string | null} */ from) =>
    page.link({ db: page.params.get("db"), ...keyParams(name), from });
  const links = pager(plural(length, ...type.unit), from && link(null), elements.next && link(elements.next));
  page.show(
    title,
    card(null, summary),
    card(null, table(type.columns ?? [], elements.rows, empty("No further elements")), links),
  );
}
