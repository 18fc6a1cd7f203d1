// The console's page for keys: folders, a search, and an editor for one key.

import { KeyBrowser, badge, button, card, confirmDanger, dialog, empty, encodeKey, facts } from "/console/kit.js";
import { failure, field, formatBytes, h, header, hint, icon, iconButton, keyOf, keyParams } from "/console/kit.js";
import { notice, pager, plural, shellQuote, sizeCell, table, toast, valueCell, valueEditor } from "/console/kit.js";
import { valueInput, visible } from "/console/kit.js";
import { leaseLink, showLease, showLeases } from "./kv-leases.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("/console/kit.js").Datum} Datum */
/** @typedef {{key: Datum, value: Datum, mod_revision: number, lease?: string}} Entry */
/** @typedef {{entries: Entry[], folders: Datum[], cursor: string | null}} Listing */

const PAGE_KEYS = 50;
const REFRESH_MS = 3000;
const MAX_VALUE_BYTES = 1 << 20;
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
  const browser = new KeyBrowser(page, { title: "Keys" });
  if (key !== null) await showKey(page, browser, key);
  else if (lease !== null) await showLease(page, lease);
  else if (page.params.get("view") === "leases") await showLeases(page);
  else await showList(page, browser);
}

/** @param {Datum} key */
function keyPath(key) {
  return `/kv?key=${encodeKey(key)}`;
}

/** @param {Page} page @param {KeyBrowser} browser */
async function showList(page, browser) {
  const { prefix, text, here } = browser;
  const cursor = page.params.get("cursor");
  const selection = text ? `contains=${encodeKey(text)}` : "separator=/";
  const path = `/kv?prefix=${encodeKey(prefix)}&${selection}&limit=${PAGE_KEYS}&cursor=${encodeKey(cursor ?? "")}`;
  /** @param {import("/console/kit.js").Child[]} body */
  const draw = (...body) =>
    browser.show(
      [
        h("a", { class: "button quiet", href: page.link({ view: "leases" }) }, "Leases and locks"),
        page.may("write") &&
          button([icon("plus"), "New key"], () => create(page, typeof prefix === "string" ? prefix : ""), "primary"),
      ],
      ...body,
    );
  const refresh = async () => {
    /** @type {Listing} */
    const { entries, folders, cursor: next } = await page.json(path);
    const rows = [
      ...folders.map((folder) => folderCells(page, browser, folder)),
      ...entries.map((entry) => keyCells(browser, entry)),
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

/** @param {Page} page @param {KeyBrowser} browser @param {Datum} folder */
function folderCells(page, browser, folder) {
  const label = `Delete ${browser.nameOf(folder)}`;
  const remove = page.may("write", folder) && iconButton("trash", label, () => deleteFolder(page, folder));
  const name = browser.nameCell(folder, browser.paramsOf(folder), "folder");
  return [name, null, null, null, h("div", { class: "row end" }, remove)];
}

/** @param {KeyBrowser} browser @param {Entry} entry */
function keyCells(browser, { key, value, mod_revision, lease }) {
  return [
    browser.nameCell(key, keyParams(key), "key"),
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

/** @param {Page} page @param {KeyBrowser} browser @param {Datum} key */
async function showKey(page, browser, key) {
  const title = () => browser.trail(key, true);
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
    if (!page.signal.aborted) await page.reload();
  };
  const remove = async () => {
    const removed = await page.request(keyPath(key), { method: "DELETE", ...unchanged });
    if (!removed.ok) return draw(true);
    toast("Key deleted");
    const folder = browser.foldersOf(key).at(-1);
    page.go(folder && page.may("read", folder) ? browser.paramsOf(folder) : {});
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
      card("Value", valueEditor({ name: visible(key), bytes, save: mayWrite ? save : null })),
      key === visible(key) && hint(`synod kv get ${shellQuote(key)}`),
    );
  draw();
}
