// The console's page for keys: a list by prefix, and an editor for one key.

import { button, card, crumbs, dialog, empty, encodeKey, facts, failure, field, formatBytes, h } from "/console/kit.js";
import { header, hint, icon, keyOf, keyParams, notice, pager, plural, prefixSearch, shellQuote } from "/console/kit.js";
import { sizeCell, table, toast, valueCell, valueEditor, valueInput, visible } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("/console/kit.js").Datum} Datum */
/** @typedef {{entries: {key: Datum, value: Datum, mod_revision: number}[], cursor: string | null}} Range */

const PAGE_KEYS = 50;
const REFRESH_MS = 3000;
const MAX_VALUE_BYTES = 1 << 20;

/** @param {Page} page */
export default async function (page) {
  const key = keyOf(page.params);
  await (key === null ? showList(page) : showKey(page, key));
}

/** @param {Datum} key */
function keyPath(key) {
  return `/kv?key=${encodeKey(key)}`;
}

/** @param {Page} page */
async function showList(page) {
  const prefix = page.params.get("prefix") ?? page.readable[0] ?? "";
  const cursor = page.params.get("cursor");
  const range = `/kv?prefix=${encodeKey(prefix)}`;
  /** @param {import("/console/kit.js").Child[]} body */
  const draw = (...body) =>
    page.show(
      header(
        "Keys",
        button([icon("plus"), "New key"], () => create(page, prefix), "primary"),
      ),
      prefixSearch("Keys that start with…", prefix, (typed) => page.go({ prefix: typed })),
      ...body,
    );
  /** @type {number | null} */
  let total = null;
  const refresh = async () => {
    /** @type {Range} */
    const { entries, cursor: next } = await page.json(
      `${range}&limit=${PAGE_KEYS}${cursor ? `&cursor=${encodeKey(cursor)}` : ""}`,
    );
    const rows = entries.map(({ key, value, mod_revision }) => [
      h("a", { class: "mono", href: page.link(keyParams(key)) }, visible(key)),
      valueCell(value),
      sizeCell(value),
      mod_revision,
    ]);
    const columns = [
      "Key",
      "Value",
      { title: "Size", numeric: true, wide: true },
      { title: "Revision", numeric: true, wide: true },
    ];
    const none =
      prefix || cursor
        ? empty("No matching keys", `No key starts with “${visible(prefix)}”.`)
        : empty("No keys yet", "Create one here, or in a terminal:", "synod kv put greeting hello");
    const drawRows = () => {
      const shown = plural(rows.length, "key");
      const summary = (cursor || next) && total !== null ? `${rows.length} of ${plural(total, "key")}` : shown;
      const links = pager(summary, cursor && page.link({ prefix }), next && page.link({ prefix, cursor: next }));
      const isUsed = rows.length > 0 || Boolean(cursor);
      draw(
        card(null, table(columns, rows, none), isUsed && links),
        isUsed && hint(`synod kv get --prefix ${shellQuote(prefix)}`),
      );
    };
    drawRows();
    // Counting a prefix reads all of its keys, so it is done once.
    if ((cursor || next) && (total === null || prefix === "")) {
      total = /** @type {{count: number}} */ (await page.json(`${range}&count`)).count;
      drawRows();
    }
  };
  await page.poll(REFRESH_MS, refresh).catch((error) => draw(card(null, failure(error, page.reload))));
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
  return dialog({ title: "New key", action: "Create", submit }, field("Key", name), field("Value", valueInput("")));
}

/** @param {Page} page @param {Datum} key */
async function showKey(page, key) {
  const title = crumbs([["Keys", page.link()], [visible(key)]]);
  const response = await page.request(keyPath(key), { allow: [404] });
  if (!response.ok) return page.show(header(title), card(null, empty("No such key", "It may have been deleted.")));
  const bytes = new Uint8Array(await response.arrayBuffer());
  const version = response.headers.get("etag") ?? "";
  const lease = response.headers.get("synod-lease");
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
    page.go();
  };
  const confirm = () =>
    dialog(
      { title: "Delete this key?", action: "Delete", kind: "danger", submit: remove },
      h("code", null, visible(key)),
    );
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
      header(title, button([icon("trash"), "Delete"], confirm, "danger")),
      h("div", { role: "alert", hidden: !hasConflict }, hasConflict && conflict()),
      card(
        null,
        facts([
          ["Size", formatBytes(bytes.length)],
          ["Version", response.headers.get("synod-version")],
          ["Changed at revision", version.replaceAll('"', "")],
          ["Created at revision", response.headers.get("synod-create-revision")],
          ["Lease", lease ?? "None"],
        ]),
        lease && h("p", { class: "muted" }, "This key is deleted when its lease ends, also after you save it."),
      ),
      card("Value", valueEditor({ name: visible(key), version: `${version} ${encodeKey(key)}`, bytes, save })),
      key === visible(key) && hint(`synod kv get ${shellQuote(key)}`),
    );
  draw();
}
