// The console's page for the tunable store: a scan by prefix, and an editor for one row.

import { badge, button, card, crumbs, dialog, empty, encodeKey, failure, field, formatBytes, h } from "/console/kit.js";
import { header, hint, icon, keyOf, keyParams, meter, notice, pager, plural, searchForm } from "/console/kit.js";
import { shellQuote, sizeCell, table, toBytes, toast, valueCell, valueEditor, valueInput } from "/console/kit.js";
import { formatDuration, prefixLinks, visible } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("/console/kit.js").Datum} Datum */
/** @typedef {{key: Datum, values: Datum[], ttl_ms?: Times, expires_ms?: Times}} Row */
/** @typedef {(number | null)[]} Times One for each value; null if that never expires. */
/** @typedef {{name: string, n: number, conflicts: string}} Keyspace */

const PAGE_ROWS = 50;
const MAX_VALUE_BYTES = 512 << 10;

/** @param {Page} page */
export default async function (page) {
  const { keyspace: home, prefix } = placeOf(page.readable[0] ?? "");
  const keyspace = page.params.get("keyspace") ?? home;
  const key = keyOf(page.params);
  if (key !== null) await showRow(page, keyspace, key);
  else await showScan(page, keyspace, page.params.get("prefix") ?? (keyspace === home ? prefix : ""));
}

/** Permissions name rows as KEYSPACE/KEY. @param {string} permitted */
function placeOf(permitted) {
  const [, keyspace = "default", prefix = ""] = /^([^/]+)\/?(.*)$/s.exec(permitted) ?? [];
  return { keyspace, prefix };
}

/** @param {string} keyspace @param {Datum} key */
function rowPath(keyspace, key) {
  if (key === "." || key === "..") throw new Error("browsers cannot name the keys . and ..; use `synod store`");
  return `/store/keys/${encodeKey(keyspace)}/${encodeKey(key)}`;
}

/** @param {string} keyspace */
function keyspaceFlag(keyspace) {
  return keyspace === "default" ? "" : ` --keyspace ${shellQuote(keyspace)}`;
}

/**
 * Collects one page of rows. The server's pages differ in size and may be empty, so a position is
 * a cursor and a number of rows to skip.
 * @param {Page} page
 * @param {string} path
 * @param {(rows: Row[], fraction: number) => void} onProgress
 */
async function scan(page, path, onProgress) {
  /** @type {Row[]} */
  const rows = [];
  let cursor = page.params.get("cursor") ?? "0";
  for (let skip = Number(page.params.get("skip")); ; skip = 0) {
    /** @type {{entries: Row[], cursor: string | null}} */
    const answer = await page.json(`${path}&cursor=${encodeKey(cursor)}`);
    const end = skip + PAGE_ROWS - rows.length;
    rows.push(...answer.entries.slice(skip, end));
    if (end < answer.entries.length) return { rows, next: { cursor, skip: end } };
    if (answer.cursor === null) return { rows, next: null };
    // A full page goes on too, since only a further row shows that there is a next one.
    cursor = answer.cursor;
    // A cursor is a hash of 64 bits, and a scan goes through them in order.
    onProgress(rows, Number(cursor) / 2 ** 64);
  }
}

/** @param {Page} page @param {string} keyspace @param {string} prefix */
async function showScan(page, keyspace, prefix) {
  /** @type {{ring: {keyspaces: Keyspace[]}, default_ttl_ms?: Record<string, number>}} */
  const { ring, default_ttl_ms = {} } = await page.json("/store/status");
  const defaultTtlMs = new Map(Object.entries(default_ttl_ms)).get(keyspace);
  const settings = ring.keyspaces.find(({ name }) => name === keyspace);
  const onchange = (/** @type {Event} */ event) =>
    page.go({ keyspace: /** @type {HTMLSelectElement} */ (event.target).value });
  const options = () =>
    ring.keyspaces.map(({ name }) => h("option", { value: name, selected: name === keyspace }, name));
  /** @param {import("/console/kit.js").Child[]} body */
  const draw = (...body) =>
    page.show(
      header(
        "Store",
        page.may("write") && button([icon("plus"), "New row"], () => create(page, keyspace, prefix), "primary"),
      ),
      prefixLinks(page, placeOf),
      searchForm(
        "Keys that start with…",
        prefix,
        (typed) => page.go({ keyspace, prefix: typed }),
        h("select", { "aria-label": "Keyspace", "data-key": keyspace, onchange }, options()),
      ),
      ...body,
    );
  const columns = ["Key", "Value", { title: "Size", numeric: true, wide: true }, { title: "Expires", wide: true }];
  const toCells = (/** @type {Row} */ { key, values, ttl_ms }) => [
    h("a", { class: "mono", href: page.link({ keyspace, ...keyParams(key) }) }, visible(key)),
    values.length > 1 ? badge(plural(values.length, "sibling"), "warn") : valueCell(values[0] ?? ""),
    values.length > 1 ? "–" : sizeCell(values[0] ?? ""),
    (ttl_ms ?? [null]).map((ms) => (ms === null ? "never" : `in ${formatDuration(ms)}`)).join(", "),
  ];
  /** @param {Row[]} rows @param {number} fraction */
  const drawProgress = (rows, fraction) => {
    const shortcut =
      prefix && h("a", { href: page.link({ keyspace, key: prefix }) }, "Open the row with exactly this key");
    const progress = meter(fraction, `Searched ${Math.floor(100 * fraction)} % of the keyspace`);
    draw(card(null, rows.length > 0 && table(columns, rows.map(toCells)), progress, shortcut));
  };
  try {
    const { rows, next } = await scan(
      page,
      `/store/keys/${encodeKey(keyspace)}?prefix=${encodeKey(prefix)}`,
      drawProgress,
    );
    const first = page.params.has("cursor") ? page.link({ keyspace, prefix }) : null;
    const none =
      prefix || first
        ? empty(
            "No matching rows",
            prefix ? `No further key starts with “${visible(prefix)}”.` : "This is the end of the keyspace.",
          )
        : empty(
            "No rows yet",
            "Create one here, or in a terminal:",
            `synod store put cart milk${keyspaceFlag(keyspace)}`,
          );
    const about = settings ? ` · ${plural(settings.n, "copy", "copies")} · conflicts: ${settings.conflicts}` : "";
    const expiry = defaultTtlMs ? ` · time to live: ${formatDuration(defaultTtlMs)}` : "";
    const links = pager(
      `${plural(rows.length, "row")} in hash order${about}${expiry}`,
      first,
      next && page.link({ keyspace, prefix, ...next }),
    );
    const isUsed = rows.length > 0 || first !== null;
    const scanCommand = `synod store scan${prefix && ` --prefix ${shellQuote(prefix)}`}${keyspaceFlag(keyspace)}`;
    draw(card(null, table(columns, rows.map(toCells), none), isUsed && links), isUsed && hint(scanCommand));
  } catch (error) {
    draw(card(null, failure(error, page.reload)));
  }
}

/**
 * Reads a row, and returns its values and their expiry, with the path for a write that replaces exactly those.
 * @param {Page} page
 * @param {string} keyspace
 * @param {Datum} key
 */
async function read(page, keyspace, key) {
  const path = rowPath(keyspace, key);
  const response = await page.request(path, { allow: [300, 404] });
  const context = response.headers.get("synod-context") ?? "";
  /** @type {Uint8Array<ArrayBuffer>[]} */
  let values = [];
  /** @type {Times} */
  let ttlMs = [Number(response.headers.get("synod-ttl-ms"))];
  /** @type {Times} */
  let expiresMs = [Number(response.headers.get("synod-expires-ms"))];
  if (response.ok) values = [new Uint8Array(await response.arrayBuffer())];
  if (response.status === 300) {
    /** @type {Row} */
    const row = await response.json();
    values = row.values.map(toBytes);
    ttlMs = row.ttl_ms ?? [];
    expiresMs = row.expires_ms ?? [];
  }
  return { values, ttlMs, expiresMs, replacing: `${path}?${context && `context=${encodeKey(context)}`}` };
}

/** @param {Page} page @param {string} keyspace @param {string} prefix */
function create(page, keyspace, prefix) {
  const submit = async (/** @type {FormData} */ data) => {
    const key = String(data.get("key"));
    const { values, replacing } = await read(page, keyspace, key);
    if (values.length > 0) throw new Error("this row exists already; nothing was changed");
    const ttl = String(data.get("ttl")).trim();
    const path = ttl ? `${replacing}&ttl=${encodeKey(ttl)}` : replacing;
    await page.request(path, { method: "PUT", body: String(data.get("value")) });
    toast("Row created");
    page.go({ keyspace, key });
  };
  const name = h("input", {
    name: "key",
    class: "mono",
    value: prefix,
    required: true,
    autocomplete: "off",
    autocapitalize: "off",
  });
  return dialog(
    { title: `New row in ${keyspace}`, action: "Create", submit },
    field("Key", name),
    field("Value", valueInput("")),
    field(
      "Time to live",
      h("input", { name: "ttl", autocomplete: "off", autocapitalize: "off" }),
      "Such as 90s, 7d or never. Leave it empty for the keyspace's default.",
    ),
  );
}

/** @param {Page} page @param {string} keyspace @param {Datum} key */
async function showRow(page, keyspace, key) {
  const title = crumbs([["Store", page.link()], [keyspace, page.link({ keyspace })], [visible(key)]]);
  const { values, ttlMs, expiresMs, replacing } = await read(page, keyspace, key);
  if (values.length === 0)
    return page.show(header(title), card(null, empty("No such row", "It was deleted, or has expired.")));
  const save = async (/** @type {Blob} */ body, /** @type {number} */ index) => {
    if (body.size > MAX_VALUE_BYTES) throw new Error("a value may have at most 512 KiB; nothing was changed");
    // An edit keeps the value's deadline. Without a parameter, it would get the keyspace's default.
    const expiry = expiresMs[index] ? `expires_ms=${expiresMs[index]}` : "ttl=never";
    await page.request(`${replacing}&${expiry}`, { method: "PUT", body });
    toast("Saved");
    if (!page.signal.aborted) await page.reload();
  };
  const remove = async () => {
    await page.request(replacing, { method: "DELETE" });
    toast("Row deleted");
    page.go({ keyspace });
  };
  const confirm = () =>
    dialog(
      { title: "Delete this row?", action: "Delete", kind: "danger", submit: remove },
      h("code", null, visible(key)),
    );
  const mayWrite = page.may("write", `${keyspace}/${new TextDecoder().decode(toBytes(key))}`);
  const about = (/** @type {Uint8Array} */ bytes, /** @type {number | null | undefined} */ leftMs) =>
    formatBytes(bytes.length) + (leftMs ? ` · expires in ${formatDuration(leftMs)}` : "");
  const editors = values.map((bytes, index) =>
    card(
      [values.length > 1 ? `Sibling ${index + 1}` : "Value", h("small", null, about(bytes, ttlMs[index]))],
      valueEditor({ name: visible(key), bytes, save: mayWrite ? (body) => save(body, index) : null }),
    ),
  );
  page.show(
    header(title, mayWrite && button([icon("trash"), "Delete"], confirm, "danger")),
    values.length > 1 &&
      notice(
        "warn",
        `This row has ${values.length} values that were written concurrently. Saving one replaces all of them.`,
      ),
    editors,
    key === visible(key) && hint(`synod store get ${shellQuote(key)}${keyspaceFlag(keyspace)}`),
  );
}
