// The console's page for keys: folders, a search, and an editor for one key.

import { badge, button, card, confirmDanger, crumbs, dialog, empty, encodeKey, facts, failure } from "/console/kit.js";
import { field, form, formatBytes, h, header, hint, icon, iconButton, keyOf, keyParams } from "/console/kit.js";
import { notice, pager, plural, shellQuote, sizeCell, submitButton, table, toBytes, toDatum } from "/console/kit.js";
import { toast, valueCell, valueEditor, valueInput, visible } from "/console/kit.js";
import { leaseLink, showLease, showLeases } from "./kv-leases.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("/console/kit.js").Datum} Datum */
/** @typedef {{key: Datum, value: Datum, mod_revision: number, lease?: string}} Entry */
/** @typedef {{entries: Entry[], folders: Datum[], cursor: string | null}} Listing */

const PAGE_KEYS = 50;
const REFRESH_MS = 3000;
const MAX_VALUE_BYTES = 1 << 20;
const SLASH = 0x2f;
const COLUMNS = [
  "Key",
  "Value",
  { title: "Size", numeric: true, wide: true },
  { title: "Revision", numeric: true, wide: true },
  "",
];

/** @param {Page} page */
export default async function (page) {
  const [key, lease] = [keyOf(page.params), page.params.get("lease")];
  if (key !== null) await showKey(page, key);
  else if (lease !== null) await showLease(page, lease);
  else if (page.params.get("view") === "leases") await showLeases(page);
  else await showList(page, prefixOf(page));
}

/** @param {Datum} key */
function keyPath(key) {
  return `/kv?key=${encodeKey(key)}`;
}

/**
 * The parameters that name a folder in a link. `prefixOf` reads them.
 * @param {Datum} prefix
 */
function prefixParams(prefix) {
  return typeof prefix === "string" ? { prefix } : { prefix_hex: prefix.hex };
}

/** @param {Page} page */
function prefixOf({ params, readable }) {
  return (
    keyOf(new URLSearchParams({ hex: params.get("prefix_hex") ?? "" })) ?? params.get("prefix") ?? readable[0] ?? ""
  );
}

/**
 * The folders that contain a key or a prefix, from the outermost one. Each ends with a slash.
 * @param {Datum} key
 */
function foldersOf(key) {
  const bytes = toBytes(key);
  return [...bytes].flatMap((byte, index) => (byte === SLASH ? [toDatum(bytes.subarray(0, index + 1))] : []));
}

/**
 * The part of a key after one of its folders, as text.
 * @param {Datum} key
 * @param {Datum} folder
 */
function nameIn(key, folder) {
  return visible(toDatum(toBytes(key).subarray(toBytes(folder).length)));
}

/**
 * Links to the folders above a key or a prefix, and then its own name.
 * @param {Page} page
 * @param {Datum} key
 * @param {boolean} isKey a key may end with a slash too
 */
function trail(page, key, isKey) {
  const folders = ["", ...foldersOf(key)];
  const name = nameIn(key, folders.at(-1) ?? "");
  const steps = folders.map((folder, depth) => {
    const text = depth === 0 ? "Keys" : nameIn(folder, folders[depth - 1] ?? "").slice(0, -1) || "(no name)";
    const isCurrent = depth === folders.length - 1 && !name && !isKey;
    // A user who may not read all keys starts in a folder of their own.
    const href = page.link(depth === 0 ? {} : prefixParams(folder));
    return /** @type {const} */ ([text, isCurrent ? undefined : href]);
  });
  return crumbs(name || isKey ? [...steps, [isKey ? name || "(no name)" : `${name}…`]] : steps);
}

/** @param {Page} page @param {Datum} prefix */
async function showList(page, prefix) {
  const [text, cursor] = [page.params.get("contains") || null, page.params.get("cursor")];
  const here = { ...prefixParams(prefix), contains: text };
  const selection = text ? `contains=${encodeKey(text)}` : "separator=/";
  const path = `/kv?prefix=${encodeKey(prefix)}&${selection}&limit=${PAGE_KEYS}&cursor=${encodeKey(cursor ?? "")}`;
  /** @param {import("/console/kit.js").Child[]} body */
  const draw = (...body) =>
    page.show(
      header(
        trail(page, prefix, false),
        h("a", { class: "button quiet", href: page.link({ view: "leases" }) }, "Leases and locks"),
        page.may("write") &&
          button([icon("plus"), "New key"], () => create(page, typeof prefix === "string" ? prefix : ""), "primary"),
      ),
      search(page, prefix, text),
      ...body,
    );
  const refresh = async () => {
    /** @type {Listing} */
    const { entries, folders, cursor: next } = await page.json(path);
    const parent = foldersOf(prefix).at(-1) ?? "";
    const rows = [
      ...folders.map((folder) => folderCells(page, folder, parent)),
      ...entries.map((entry) => keyCells(page, entry, parent)),
    ];
    const none =
      prefix || text || cursor
        ? empty(
            "No matching keys",
            text ? `No key here contains “${visible(text)}”.` : "A folder exists only while it has keys.",
          )
        : empty("No keys yet", "Create one here, or in a terminal:", "synod kv put greeting hello");
    const counts = [folders.length > 0 && plural(folders.length, "folder"), plural(entries.length, "key")];
    const summary = counts.filter(Boolean).join(" and ") + (cursor || next ? " on this page" : "");
    const links = pager(summary, cursor && page.link(here), next && page.link({ ...here, cursor: next }));
    const isUsed = rows.length > 0 || Boolean(cursor);
    draw(
      card(null, table(COLUMNS, rows, none), isUsed && links),
      isUsed && prefix === visible(prefix) && hint(`synod kv get --prefix ${shellQuote(prefix)}`),
    );
  };
  // A search may read every key, so it is not repeated.
  const loading = text ? refresh() : page.poll(REFRESH_MS, refresh);
  await loading.catch((error) => draw(card(null, failure(error, page.reload))));
}

/** @param {Page} page @param {Datum} prefix @param {string | null} text */
function search(page, prefix, text) {
  const label = prefix ? "Search the keys in this folder…" : "Search all keys…";
  // A field named "contains" would hide the DOM method `contains` of its form.
  const attributes = { type: "search", name: "text", class: "grow", value: text ?? "", placeholder: label };
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  return form(
    {
      class: "row",
      submit: (data) => page.go({ ...prefixParams(prefix), contains: String(data.get("text")) || null }),
    },
    h("input", { ...attributes, ...plain, "aria-label": label }),
    submitButton("Search", ""),
  );
}

/** @param {Page} page @param {Datum} folder @param {Datum} parent */
function folderCells(page, folder, parent) {
  const name = nameIn(folder, parent);
  const remove = page.may("write", folder) && iconButton("trash", `Delete ${name}`, () => deleteFolder(page, folder));
  return [
    h("a", { class: "with-icon mono", href: page.link(prefixParams(folder)) }, icon("fs"), name),
    null,
    null,
    null,
    h("div", { class: "row end" }, remove),
  ];
}

/** @param {Page} page @param {Entry} entry @param {Datum} parent */
function keyCells(page, { key, value, mod_revision, lease }, parent) {
  return [
    h(
      "a",
      { class: "with-icon mono", href: page.link(keyParams(key)) },
      icon("kv"),
      nameIn(key, parent) || "(no name)",
    ),
    valueCell(value),
    sizeCell(value),
    mod_revision,
    h("div", { class: "row end" }, lease && badge("Lease", "info")),
  ];
}

/** @param {Page} page @param {Datum} folder */
async function deleteFolder(page, folder) {
  const path = `/kv?prefix=${encodeKey(folder)}`;
  /** @type {{count: number}} */
  const { count } = await page.json(`${path}&count`);
  const submit = async () => {
    /** @type {{deleted: number}} */
    const { deleted } = await page.json(path, { method: "DELETE" });
    toast(`Deleted ${plural(deleted, "key")}`);
  };
  const text = h(
    "p",
    null,
    "Every key that starts with ",
    h("code", null, visible(folder)),
    " is deleted. There is no trash.",
  );
  const isDeleted = await confirmDanger(`Delete this folder with its ${plural(count, "key")}?`, "Delete", submit, text);
  if (isDeleted && !page.signal.aborted) page.reload();
}

/** @param {Page} page @param {string} prefix */
function create(page, prefix) {
  const submit = async (/** @type {FormData} */ data) => {
    const key = String(data.get("key"));
    const options = { method: "PUT", body: String(data.get("value")), headers: { "if-none-match": "*" }, allow: [412] };
    if (!(await page.request(keyPath(key), options)).ok)
      throw new Error("this key exists already; nothing was changed");
    toast("Key created");
    page.go({ key });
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
    { title: "New key", action: "Create", submit },
    field("Key", name, "A slash in the key makes a folder."),
    field("Value", valueInput("")),
  );
}

/** @param {Page} page @param {Datum} key */
async function showKey(page, key) {
  const title = () => trail(page, key, true);
  const response = await page.request(keyPath(key), { allow: [404] });
  if (!response.ok) return page.show(header(title()), card(null, empty("No such key", "It may have been deleted.")));
  const bytes = new Uint8Array(await response.arrayBuffer());
  const version = response.headers.get("etag") ?? "";
  const lease = response.headers.get("synod-lease");
  const mayWrite = page.may("write", key);
  // Every change applies only to the version that is shown. Such a write also keeps the lease.
  const unchanged = { headers: { "if-match": version }, allow: [412] };

  const save = async (/** @type {Blob} */ body) => {
    if (body.size > MAX_VALUE_BYTES) throw new Error("a value may have at most 1 MiB; nothing was changed");
    if (!(await page.request(keyPath(key), { method: "PUT", body, ...unchanged })).ok) return draw(true);
    toast("Saved");
    if (!page.signal.aborted) page.reload();
  };
  const remove = async () => {
    const removed = await page.request(keyPath(key), { method: "DELETE", ...unchanged });
    if (!removed.ok) return draw(true);
    toast("Key deleted");
    const folder = foldersOf(key).at(-1);
    page.go(folder && page.may("read", folder) ? prefixParams(folder) : {});
  };
  const confirm = () => confirmDanger("Delete this key?", "Delete", remove, h("code", null, visible(key)));
  const conflict = () =>
    notice(
      "warn",
      h(
        "p",
        null,
        h("strong", null, "Someone else changed this key after you opened it."),
        " Nothing was overwritten.",
      ),
      h(
        "p",
        null,
        "Copy what you typed, then ",
        h("a", { href: location.hash, onclick: () => page.reload() }, "load the current value"),
        ".",
      ),
    );
  const draw = (hasConflict = false) =>
    page.show(
      header(title(), mayWrite && button([icon("trash"), "Delete"], confirm, "danger")),
      h("div", { role: "alert", hidden: !hasConflict }, hasConflict && conflict()),
      card(
        null,
        facts([
          ["Size", formatBytes(bytes.length)],
          ["Version", response.headers.get("synod-version")],
          ["Changed at revision", version.replaceAll('"', "")],
          ["Created at revision", response.headers.get("synod-create-revision")],
          ["Lease", lease ? leaseLink(page, lease) : "None"],
        ]),
        lease && h("p", { class: "muted" }, "This key is deleted when its lease ends, also after you save it."),
      ),
      card(
        "Value",
        valueEditor({
          name: visible(key),
          version: `${version} ${encodeKey(key)}`,
          bytes,
          save: mayWrite ? save : null,
        }),
      ),
      key === visible(key) && hint(`synod kv get ${shellQuote(key)}`),
    );
  draw();
}
