// The keys in the console's pages of both modes: folders and a search. Their data comes from `/NAME/read`.

import { KeyBrowser, badge, button, card, dialog, empty, failure, field, formatBytes } from "/console/kit.js";
import { formatDuration, h, header, hint, keyOf, keyParams, meter, pager, plural } from "/console/kit.js";
import { startCell, table, toBytes, toDatum } from "/console/kit.js";
import { NeedsPassword, TYPES, asText, isTooLarge, read, showKey } from "./cache-values.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("./cache-values.js").Command} Command */

/** @typedef {{name: Uint8Array, keys?: number}} Row A key, or a folder with the number of its keys. */

const PAGE_ROWS = 50;
/** The most keys that one page sorts into folders. Keys have no order, so each name must be fetched. */
const MAX_GROUPED_KEYS = 50_000;
const SEPARATOR = ":";
/** The most keys that one `SCAN` examines. Other clients' commands run between two calls. */
const MAX_SCAN_COUNT = 5000;
/** A cursor of `SCAN` ends with a slot, and a scan goes through the slots in order. */
const SLOTS = 16_384;
/** Longer keys are listed without their values, because a request would not hold all their names. */
const MAX_DESCRIBED_BYTES = 1024;
const START_BYTES = 256;
const COLUMNS = [
  "Key",
  "Value",
  { title: "Type", wide: true },
  { title: "Size", numeric: true, wide: true },
  { title: "Expires", numeric: true, wide: true },
];

/** @param {Page} page @param {string} title */
export async function showKeys(page, title) {
  const scope = { db: page.params.get("db"), type: page.params.get("type") };
  const browser = new KeyBrowser(page, { title, separator: SEPARATOR, scope });
  // Redis allows the empty key.
  const key = keyOf(page.params) ?? page.params.get("key");
  try {
    await (key === null ? showList(page, browser) : showKey(page, browser, key));
  } catch (error) {
    if (error instanceof NeedsPassword) page.show(header(title, statusLink(page)), passwordCard(page));
    else browser.show(statusLink(page), card(null, failure(error, page.reload)));
  }
}

/** @param {Page} page */
function statusLink(page) {
  return h("a", { class: "button quiet", href: page.link({ view: "status" }) }, "Status and addresses");
}

/** @param {Page} page */
function passwordCard(page) {
  const submit = async (/** @type {FormData} */ data) => {
    page.secrets.splice(0, 1, String(data.get("password")));
    await read(page, []);
  };
  const input = h("input", { name: "password", type: "password", required: true });
  const fields = field("Password", input, "This tab keeps it until you reload it.");
  const ask = async () =>
    (await dialog({ title: "Enter the password", action: "Open", submit }, fields)) && page.reload();
  const note = empty("These keys need a password", "It is the one that clients send with AUTH.");
  note.append(button("Enter the password", ask, "primary"));
  return card(null, note);
}

/** @param {Page} page @param {KeyBrowser} browser */
async function showList(page, browser) {
  const { prefix, text, here } = browser;
  const [info] = await read(page, [["INFO", "keyspace"]]);
  const actions = () => [databaseChooser(page, asText(info)), typeChooser(page, browser), statusLink(page)];

  // Before a long search ends, the page shows how far it is, and what it has found.
  const drawProgress = (/** @type {Row[]} */ found, /** @type {number} */ fraction) => {
    const rows = found.map((row) => [nameCell(browser, row)]);
    const progress = meter(fraction, `Searched ${Math.floor(100 * fraction)} % of the keys`);
    browser.show(actions(), card(null, rows.length > 0 && table(["Key"], rows), progress));
  };
  const { found, next } = await scan(page, browser, drawProgress);
  const first = page.params.has("cursor") ? page.link(here) : null;
  const isPaged = Boolean(first || next);

  found.sort((one, other) => asText(one.name).localeCompare(asText(other.name), "en", { numeric: true }));
  const [folders, keys] = [found.filter((row) => row.keys), found.filter((row) => !row.keys)];
  const cells = await describe(
    page,
    keys.map(({ name }) => name),
  );
  const size = (/** @type {Row} */ { keys = 0 }) =>
    h("span", { class: "clip muted" }, isPaged && "at least ", plural(keys, "key"));
  const rows = [
    ...folders.map((row) => [nameCell(browser, row), size(row), null, null, null]),
    ...keys.map((row) => [nameCell(browser, row), ...(cells.get(row.name) ?? [null, null, null, null])]),
  ];
  const none =
    prefix || text || first || page.params.has("type")
      ? empty("No matching keys", text && "A search finds part of a name, or whole names by a pattern such as user:*.")
      : empty("No keys yet", "Create one in a terminal:", `synod ${page.name} set greeting hello`);
  const counts = [folders.length > 0 && plural(folders.length, "folder"), plural(keys.length, "key")];
  const summary = counts.filter(Boolean).join(" and ") + (isPaged ? " on this page. The pages are in no order." : "");
  const links = pager(summary, first, next && page.link({ ...here, ...next }));
  const isUsed = rows.length > 0 || Boolean(first);
  browser.show(
    actions(),
    card(null, table(COLUMNS, rows, none), isUsed && links),
    isUsed && hint(`synod ${page.name} keys`),
  );
}

/** @param {KeyBrowser} browser @param {Row} row */
function nameCell(browser, row) {
  const name = toDatum(row.name);
  return row.keys
    ? browser.nameCell(name, browser.paramsOf(name), "folder")
    : browser.nameCell(name, keyParams(name), "key");
}

/**
 * The glob pattern for the listed keys. A search with a special character is a pattern itself, and
 * any other is a part of the name.
 * @param {KeyBrowser} browser
 */
function patternOf({ prefix, text }) {
  let rest = text ? `*${text}*` : "*";
  if (text && /[\\*?[]/.test(text)) {
    // A pattern may spell the open folder out, or start below it.
    rest = typeof prefix === "string" && text.startsWith(prefix) ? text.slice(prefix.length) : text;
  }
  return Uint8Array.from([...literal(prefix), ...toBytes(rest)]);
}

/**
 * The part of a glob pattern that matches exactly this text.
 * @param {import("/console/kit.js").Datum} text
 */
function literal(text) {
  const special = toBytes("\\*?[");
  return [...toBytes(text)].flatMap((byte) => (special.includes(byte) ? [...toBytes("\\"), byte] : [byte]));
}

/** @param {Page} page @param {string} info the section `keyspace` of `INFO` */
function databaseChooser(page, info) {
  const current = page.params.get("db") ?? "0";
  const used = [...info.matchAll(/^db(\d+):/gm)].map(([, number]) => number);
  const numbers = [...new Set(["0", ...used, current])];
  if (numbers.length === 1) return null;
  const onchange = (/** @type {Event} */ event) =>
    page.go({ db: /** @type {HTMLSelectElement} */ (event.target).value });
  const options = numbers.map((value) => h("option", { value, selected: value === current }, `Database ${value}`));
  return h("select", { "aria-label": "Database", "data-key": current, onchange }, options);
}

/** @param {Page} page @param {KeyBrowser} browser */
function typeChooser(page, { here }) {
  const current = page.params.get("type");
  const onchange = (/** @type {Event} */ event) =>
    page.go({ ...here, type: /** @type {HTMLSelectElement} */ (event.target).value || null });
  const options = [...TYPES].map(([value, { title }]) => h("option", { value, selected: value === current }, title));
  const all = h("option", { value: "" }, "All types");
  return h("select", { "aria-label": "Type", "data-key": current, onchange }, all, options);
}

/**
 * Collects one page of keys and, unless the user searches, of folders. A call of `SCAN` may return any
 * number of keys, so a position is that call's cursor and count, and a number of keys to skip.
 * @param {Page} page
 * @param {KeyBrowser} browser
 * @param {(found: Row[], fraction: number) => void} onProgress
 */
async function scan(page, browser, onProgress) {
  const type = page.params.get("type");
  const filters = ["MATCH", patternOf(browser), ...(type ? ["TYPE", type] : [])];
  const prefixBytes = toBytes(browser.prefix).length;
  /** @type {Map<string, Row>} */
  const rows = new Map();
  let cursor = page.params.get("cursor") ?? "0";
  let maxCount = MAX_SCAN_COUNT;
  let count = Math.min(Number(page.params.get("count")) || PAGE_ROWS, maxCount);
  let skip = Number(page.params.get("skip"));
  for (let grouped = 0; ;) {
    const replies = await read(page, [["SCAN", cursor, ...filters, "COUNT", count]]).catch((error) =>
      count > 1 && isTooLarge(error) ? null : Promise.reject(error),
    );
    if (!replies) {
      // The node refuses a large reply, so long names are read fewer at a time.
      count = maxCount = Math.ceil(count / 8);
      continue;
    }

    const [[following, keys]] = replies;
    for (; skip < keys.length; skip++) {
      const end = browser.text ? 0 : keys[skip].indexOf(SEPARATOR.charCodeAt(0), prefixBytes) + 1;
      const name = end > 0 ? keys[skip].subarray(0, end) : keys[skip];
      const id = String(name);
      // Only a key that does not fit shows that there is a next page.
      if ((rows.size === PAGE_ROWS && !rows.has(id)) || grouped++ === MAX_GROUPED_KEYS)
        return { found: [...rows.values()], next: { cursor, count, skip } };
      rows.set(id, end > 0 ? { name, keys: (rows.get(id)?.keys ?? 0) + 1 } : { name });
    }

    [cursor, skip] = [asText(following), 0];
    if (cursor === "0") return { found: [...rows.values()], next: null };
    // Few keys match, or most are in folders, so the calls may examine more.
    count = Math.min(2 * count, maxCount);
    if (count === maxCount) onProgress([...rows.values()], (Number(cursor) % SLOTS) / SLOTS);
  }
}

/**
 * The cells after the name, for the keys that still exist.
 * @param {Page} page
 * @param {Uint8Array[]} all
 */
async function describe(page, all) {
  const keys = all.filter((key) => key.length <= MAX_DESCRIBED_BYTES);
  const types = (
    await read(
      page,
      keys.map((key) => ["TYPE", key]),
    )
  ).map(asText);
  const entries = keys.flatMap((key, index) => {
    const type = TYPES.get(types[index] ?? "");
    return type ? [{ key, type }] : [];
  });

  const ask = (/** @type {(entry: (typeof entries)[number]) => Command} */ toCommand) =>
    read(page, entries.map(toCommand));
  const [ttls, lengths, details] = await Promise.all([
    ask(({ key }) => ["PTTL", key]),
    ask(({ key, type }) => [type.length, key]),
    ask(({ key, type }) => (type.unit ? ["MEMORY", "USAGE", key] : ["GETRANGE", key, 0, START_BYTES - 1])),
  ]);
  return new Map(
    entries.map(({ key, type }, index) => {
      const [ttlMs, length, detail] = [ttls[index], lengths[index], details[index]];
      const value = type.unit
        ? h("span", { class: "clip muted" }, plural(length, ...type.unit))
        : startCell(detail, length);
      const expiry = ttlMs < 0 ? "never" : `in ${formatDuration(ttlMs)}`;
      return [key, [value, badge(type.title, "idle"), formatBytes(type.unit ? detail : length), expiry]];
    }),
  );
}
