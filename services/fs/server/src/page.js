// The console's page for files. It uses the WebHDFS routes, where `data=true` makes this node move
// the bytes itself in place of a redirect.

import { MAX_PREVIEW_BYTES, RequestError, button, card, chooseFiles, crumbs, describe, dialog } from "/console/kit.js";
import { empty, facts, field, form, formatBytes, formatTime, h, header, hint, icon, iconButton } from "/console/kit.js";
import { meter, pager, plural, preview, shellQuote, submitButton, table, toast } from "/console/kit.js";
import { upload, uploads } from "/console/kit.js";
import { badge, formatCount, isImage, locate, notice, output, prefixLinks, toDatum, visible } from "/console/kit.js";
import { fetchEndpoint, linkButton, showBuckets } from "./fs-buckets.js";
import { fetchEntries, sortingColumn } from "./fs-listing.js";
import { showDisks, showTrash } from "./fs-views.js";

/** @typedef {import("/console/kit.js").Page} Page */
/**
 * @typedef {object} Status
 * @property {string} pathSuffix
 * @property {"FILE" | "DIRECTORY" | "SYMLINK"} type
 * @property {string} [symlink]
 * @property {number} length
 * @property {number} childrenNum
 * @property {number} modificationTime
 * @property {number} replication
 * @property {number | null} [live] The result of `fetchCopies`.
 * @property {string} owner
 */
/** @typedef {{partialListing: {FileStatuses: {FileStatus: Status[]}}, remainingEntries: number}} Listing */

const PARALLEL_REQUESTS = 4;
/** Browsers drop downloads that follow each other more closely. */
const DOWNLOAD_PAUSE_MS = 200;
/** An image can only be shown whole. Larger ones must be downloaded. */
const MAX_IMAGE_BYTES = 16 << 20;
/** The header of a record: this mark, then its length and checksum in 4 bytes each (chunks/record.rs). */
const RECORD_MARK = 0x1e;
const RECORD_HEADER_BYTES = 9;

/** Dispatches `progress` while an upload runs, and `end` after it. */
const uploadEvents = new EventTarget();

/** @param {Page} page */
export default async function (page) {
  const path = `/${(page.params.get("path") ?? page.readable[0] ?? "").split("/").filter(Boolean).join("/")}`;
  const view = page.params.get("view");
  if (view === "buckets") return showBuckets(page);
  if (view === "trash")
    return showTrash(page, path, (path) =>
      page.request(url(path, "DELETE", { recursive: "true" }), { method: "DELETE" }),
    );
  if (view === "disks") return showDisks(page);

  const response = await page.request(url(path, "GETFILESTATUS"), { allow: [404] });
  if (!response.ok)
    return page.show(
      header(trail(page, path)),
      prefixLinks(page, (path) => ({ path })),
      card(null, empty("No such file or folder", "It may have been moved or deleted.")),
    );
  /** @type {Status} */
  const status = (await response.json()).FileStatus;
  await (status.type === "DIRECTORY" ? showFolder(page, path, status) : showFile(page, path, status));
}

/** @param {string} path @param {string} op @param {Record<string, string>} parameters */
function url(path, op, parameters = {}) {
  const names = path.split("/");
  if (names.includes(".") || names.includes("..")) throw new Error("a path may not contain . or ..");
  // A logged-in user takes precedence over `user.name`.
  const query = new URLSearchParams({ op, "user.name": "console", ...parameters });
  return `/webhdfs/v1${names.map(encodeURIComponent).join("/")}?${query}`;
}

/** @param {string} folder @param {string} name */
function join(folder, name) {
  return `${folder === "/" ? "" : folder}/${name}`;
}

/** Permissions name folders with a closing slash. @param {Page} page @param {string} path */
function mayChange(page, path) {
  return page.may("write", join(path, ""));
}

/** @param {Page} page @param {string} path */
function trail(page, path) {
  const names = path.split("/").filter(Boolean);
  const steps = ["Files", ...names].map((name, depth) => {
    const href = depth < names.length ? page.link({ path: `/${names.slice(0, depth).join("/")}` }) : undefined;
    return /** @type {const} */ ([visible(name), href]);
  });
  return crumbs(steps);
}

/** @param {Page} page @param {string} path */
function viewLinks(page, path) {
  const link = (/** @type {string} */ view, /** @type {string} */ label) =>
    h("a", { class: "button quiet", href: page.link(view === "trash" ? { view, path } : { view }) }, label);
  return [link("buckets", "Buckets"), link("trash", "Trash"), link("disks", "Disks")];
}

/** @param {string} path @param {boolean} hasLabel */
function downloadLink(path, hasLabel) {
  const name = path.slice(path.lastIndexOf("/") + 1);
  const target = { href: locate(url(path, "OPEN", { data: "true" })), download: name };
  if (hasLabel) return h("a", { class: "button primary", ...target }, icon("download"), "Download");
  return h(
    "a",
    { class: "button quiet", title: "Download", "aria-label": `Download ${visible(name)}`, ...target },
    icon("download"),
  );
}

/** @param {Page} page @param {string} path @param {(path: string) => void} afterwards gets the new path */
function renameButton(page, path, afterwards) {
  const submit = async (/** @type {FormData} */ data) => {
    const destination = String(data.get("to"));
    if (!destination.startsWith("/")) throw new Error("the new path must start with /");
    // With any option but OVERWRITE, WebHDFS refuses a name that is taken, and gives the reason.
    const address = url(path, "RENAME", { destination, renameoptions: "NONE" });
    const response = await page.request(address, { method: "PUT", allow: [403, 404] });
    if (!response.ok) {
      // The node's messages name the old path, also if the new one is the problem.
      const { RemoteException: refusal, error } = await response.json();
      if (refusal?.exception === "FileAlreadyExistsException") throw new Error(`${destination} exists already`);
      if (response.status === 404) throw new Error(`the folder for ${destination} does not exist, or ${path} is gone`);
      throw new RequestError(response.status, refusal?.message ?? error);
    }
    toast(`Renamed to ${visible(destination)}`);
    afterwards(destination);
  };
  const ask = () => {
    const input = h("input", { name: "to", class: "mono", value: path, required: true, autocomplete: "off" });
    input.setSelectionRange(path.lastIndexOf("/") + 1, path.length);
    return dialog({ title: "Rename or move", action: "Rename", submit }, field("New path", input));
  };
  return mayChange(page, path) && button("Rename", ask);
}

/** @param {Page} page @param {Map<string, Status>} entries by path @param {() => void} afterwards */
async function confirmDelete(page, entries, afterwards) {
  const count = entries.size;
  const hasFolder = [...entries.values()].some(({ type }) => type === "DIRECTORY");
  const one = hasFolder ? "this folder and all that it contains" : "this file";
  const several = hasFolder ? `${count} entries, and all that the folders contain` : `${count} files`;
  const submit = async () => {
    let hasMoved = false;
    // After a failure, the next attempt continues with the remaining entries.
    for (const [path, { type }] of entries) {
      const recursive = String(type === "DIRECTORY");
      /** @type {{boolean: boolean}} */
      const answer = await page.json(url(path, "DELETE", { recursive }), { method: "DELETE" });
      hasMoved ||= answer.boolean;
      entries.delete(path);
    }
    toast(hasMoved ? "Moved to the trash" : "It was already gone");
  };
  const paths = [...entries.keys()].map(visible).join("\n");
  await dialog(
    { title: `Delete ${count === 1 ? one : several}?`, action: "Delete", kind: "danger", submit },
    count === 1 ? h("code", null, paths) : output("Paths", paths),
    h("p", { class: "muted" }, "Deleted entries can be restored from the trash until that is emptied."),
  );
  if (entries.size < count) afterwards();
}

/**
 * The live copies of the file's least replicated chunk. Null if unknown, or if it has no chunks.
 * @param {Page} page
 * @param {string} path
 * @param {Status} status
 */
async function fetchCopies(page, path, { length, replication }) {
  if (length === 0) return null;
  const response = await page.request(url(path, "GETFILEBLOCKLOCATIONS")).catch(() => null);
  /** @type {{names: string[]}[]} */
  const chunks = (await response?.json().catch(() => null))?.BlockLocations.BlockLocation ?? [];
  if (chunks.length === 0) return null;
  return chunks.reduce((least, chunk) => Math.min(least, chunk.names.length), replication);
}

/** @param {Status} status */
function copies({ live, replication }) {
  if (typeof live !== "number") return "–";
  const text = `${live} of ${replication}`;
  return live === replication ? text : badge(text, live === 0 ? "bad" : "warn");
}

/** @param {Page} page @param {string} path @param {Status} status */
async function showFile(page, path, status) {
  const parent = path.slice(0, path.lastIndexOf("/")) || "/";
  const remove = () => confirmDelete(page, new Map([[path, status]]), () => page.go({ path: parent }));
  const changes = () => [
    mayChange(page, path) && button([icon("trash"), "Delete"], remove, "danger"),
    renameButton(page, path, (path) => page.go({ path })),
  ];
  if (status.type === "SYMLINK")
    return page.show(
      header(trail(page, path), changes()),
      card("Symbolic link", facts([["Target", h("code", null, visible(status.symlink ?? ""))]])),
    );
  // The file is shown even if the endpoint is unknown.
  const endpoint = await fetchEndpoint(page).catch(() => null);
  const draw = (/** @type {import("/console/kit.js").Child} */ contents) =>
    page.show(
      header(trail(page, path), changes(), linkButton(page, endpoint, path), downloadLink(path, true)),
      card(
        null,
        facts([
          ["Size", formatBytes(status.length)],
          ["Copies", copies(status)],
          ["Modified", formatTime(status.modificationTime)],
          ["Owner", visible(status.owner)],
        ]),
      ),
      card("Contents", contents),
      path === visible(path) && hint(`synod fs cat ${shellQuote(path)}`),
    );
  const note = (/** @type {string} */ text) => draw(h("p", { class: "muted" }, text));
  if (status.length === 0) return note("The file is empty.");
  note("Loading…");
  status.live = await fetchCopies(page, path, status);
  if (status.live === 0) return note("A part of this file has no copy on a running server.");
  try {
    draw(await fetchPreview(page, path, status.length));
  } catch (error) {
    note(describe(error));
  }
}

/** @param {Page} page @param {string} path @param {number} totalBytes */
async function fetchPreview(page, path, totalBytes) {
  const read = async (/** @type {number} */ length) => {
    const response = await page.request(url(path, "OPEN", { data: "true", length: String(length) }));
    return new Uint8Array(await response.arrayBuffer());
  };
  const start = await read(MAX_PREVIEW_BYTES);
  const isCut = start.length < totalBytes;
  if (isCut && isImage(start) && totalBytes <= MAX_IMAGE_BYTES) return preview(await read(totalBytes));

  const records = parseRecords(start, isCut);
  if (records.length === 0) return preview(start, totalBytes);
  const count = plural(records.length, "record");
  return [
    output("Contents", records.map((record) => visible(toDatum(record))).join("\n")),
    h("small", null, isCut ? `The first ${count}, one per line.` : `${count}, one per line.`),
  ];
}

/**
 * The records that `synod fs append` has written. Returns none if the bytes are anything else.
 * @param {Uint8Array} bytes
 * @param {boolean} isCut whether the bytes may end inside a record
 */
function parseRecords(bytes, isCut) {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const records = [];
  let offset = 0;
  while (bytes[offset] === RECORD_MARK) {
    const start = offset + RECORD_HEADER_BYTES;
    const end = start > bytes.length ? Infinity : start + view.getUint32(offset + 1, true);
    if (end > bytes.length) return isCut ? records : [];
    records.push(bytes.subarray(start, end));
    // Zeros fill the end of a chunk.
    for (offset = end; bytes[offset] === 0;) offset++;
  }
  return offset === bytes.length ? records : [];
}

/** @param {Page} page @param {string} path @param {string} after */
async function fetchBatch(page, path, after) {
  /** @type {{DirectoryListing: Listing}} */
  const { DirectoryListing: listing } = await page.json(url(path, "LISTSTATUS_BATCH", { startafter: after }));
  return { batch: listing.partialListing.FileStatuses.FileStatus, hasMore: listing.remainingEntries > 0 };
}

/** @param {Page} page @param {string} path @param {Status} status */
async function showFolder(page, path, status) {
  const from = page.params.get("from") ?? "";
  const { entries, first, next, sortedCount } = await fetchEntries(page, path, (after) =>
    fetchBatch(page, path, after),
  );
  const isPaged = Boolean(first || next);
  const total = plural(status.childrenNum, "entry", "entries");
  /** @type {Set<Status>} */
  const selected = new Set();
  const checkbox = (/** @type {string} */ label, /** @type {Status[]} */ some) => {
    const checked = some.every((entry) => selected.has(entry));
    const onchange = () => {
      for (const entry of some) selected[checked ? "delete" : "add"](entry);
      draw();
    };
    return h("input", { type: "checkbox", "aria-label": label, checked, onchange });
  };
  const name = sortingColumn(page, path, "Name");
  const columns = () => [
    { ...name, title: h("div", { class: "selectable" }, checkbox("Select all", entries), name.title) },
    { ...sortingColumn(page, path, "Size"), numeric: true },
    { title: "Copies", numeric: true, wide: true },
    { ...sortingColumn(page, path, "Modified"), numeric: true, wide: true },
    "",
  ];
  const row = (/** @type {Status} */ entry) =>
    entryCells(page, path, entry, checkbox(`Select ${visible(entry.pathSuffix)}`, [entry]));
  const none = () =>
    first
      ? empty("No further entries")
      : empty(
          "This folder is empty",
          "Drop files here, or in a terminal:",
          `synod fs put FILE ${shellQuote(join(path, "FILE"))}`,
        );
  const search = () =>
    form(
      { class: "row", submit: (data) => page.go({ path, from: String(data.get("from")) }) },
      h("input", {
        type: "search",
        name: "from",
        class: "grow",
        value: from,
        placeholder: "Jump to a name…",
        "aria-label": "Jump to a name",
      }),
      submitButton("Go", ""),
    );
  const draw = () =>
    page.show(
      selected.size > 0
        ? header(trail(page, path), selectionActions(page, path, [...selected]))
        : header(trail(page, path), ...viewLinks(page, path), mayChange(page, path) && folderActions(page, path)),
      prefixLinks(page, (path) => ({ path })),
      isPaged && search(),
      uploads.size > 0 && card("Uploading", [...uploads].map(progress)),
      sortedCount && notice("warn", `Only the first ${formatCount(sortedCount)} entries by name were sorted.`),
      card(
        null,
        table(columns(), entries.map(row), none()),
        (entries.length > 0 || isPaged) && pager(isPaged ? `${entries.length} of ${total}` : total, first, next),
      ),
      entries.length > 0 && path === visible(path) && hint(`synod fs ls ${shellQuote(path)}`),
    );
  const { signal } = page;
  uploadEvents.addEventListener("progress", draw, { signal });
  uploadEvents.addEventListener("end", () => (document.querySelector("dialog") ? draw() : page.reload()), { signal });
  if (mayChange(page, path)) acceptDrops(page, path);
  draw();
  // Few requests at a time leave the browser's connections free for the user's actions.
  const files = entries.filter((entry) => entry.type === "FILE");
  while (files.length > 0 && !signal.aborted) {
    const count = async (/** @type {Status} */ file) => {
      file.live = await fetchCopies(page, join(path, file.pathSuffix), file);
    };
    await Promise.all(files.splice(0, PARALLEL_REQUESTS).map(count));
    draw();
  }
}

/** @param {Page} page @param {string} folder */
function folderActions(page, folder) {
  return [
    button([icon("plus"), "New folder"], () => createFolder(page, folder)),
    button("Upload a folder", async () => uploadAll(page, folder, await chooseFiles("folder"))),
    button([icon("upload"), "Upload"], async () => uploadAll(page, folder, await chooseFiles(true)), "primary"),
  ];
}

/** @param {Page} page @param {string} folder @param {Status[]} entries */
function selectionActions(page, folder, entries) {
  const pathOf = (/** @type {Status} */ entry) => join(folder, entry.pathSuffix);
  const files = entries.filter((entry) => entry.type === "FILE");
  const download = async () => {
    for (const file of files) {
      downloadLink(pathOf(file), false).click();
      await new Promise((resolve) => setTimeout(resolve, DOWNLOAD_PAUSE_MS));
    }
  };
  const remove = () => confirmDelete(page, new Map(entries.map((entry) => [pathOf(entry), entry])), page.reload);
  return [
    h("span", { class: "muted" }, `${entries.length} selected`),
    files.length > 0 && button([icon("download"), `Download ${plural(files.length, "file")}`], download),
    entries.length === 1 && renameButton(page, pathOf(/** @type {Status} */ (entries[0])), page.reload),
    entries.every((entry) => mayChange(page, pathOf(entry))) && button([icon("trash"), "Delete"], remove, "danger"),
  ];
}

/** @param {Page} page @param {string} folder @param {Status} entry @param {Node} checkbox */
function entryCells(page, folder, entry, checkbox) {
  const [path, name] = [join(folder, entry.pathSuffix), visible(entry.pathSuffix)];
  const isFolder = entry.type === "DIRECTORY";
  const isFile = entry.type === "FILE";
  const summary = isFolder ? plural(entry.childrenNum, "entry", "entries") : "symbolic link";
  const remove = iconButton("trash", `Delete ${name}`, () =>
    confirmDelete(page, new Map([[path, entry]]), page.reload),
  );
  const link = h("a", { class: "with-icon", href: page.link({ path }) }, icon(isFolder ? "fs" : "file"), name);
  return [
    h("div", { class: "selectable" }, checkbox, link),
    isFile ? formatBytes(entry.length) : h("span", { class: "muted" }, summary),
    isFile ? copies(entry) : null,
    h("span", { class: "muted" }, formatTime(entry.modificationTime)),
    h("div", { class: "row end" }, isFile && downloadLink(path, false), mayChange(page, path) && remove),
  ];
}

/** @param {Page} page @param {string} parent */
function createFolder(page, parent) {
  const submit = async (/** @type {FormData} */ data) => {
    const path = join(parent, String(data.get("name")));
    await page.request(url(path, "MKDIRS"), { method: "PUT" });
    page.go({ path });
  };
  const name = h("input", { name: "name", required: true, autocomplete: "off", autocapitalize: "off" });
  return dialog({ title: "New folder", action: "Create", submit }, field("Name", name));
}

/** @param {Page} page @param {string} folder */
function acceptDrops(page, folder) {
  const { signal } = page;
  addEventListener("dragover", (event) => event.dataTransfer?.types.includes("Files") && event.preventDefault(), {
    signal,
  });
  const drop = (/** @type {DragEvent} */ event) => {
    if (!event.dataTransfer?.files.length) return;
    event.preventDefault();
    const hasFolder = [...event.dataTransfer.items].some((item) => item.webkitGetAsEntry()?.isDirectory);
    if (hasFolder) toast("Only files can be dropped. Use the button “Upload a folder”.", "bad");
    else void uploadAll(page, folder, [...event.dataTransfer.files]);
  };
  addEventListener("drop", drop, { signal });
}

/** @param {{path: string, size: number, sent: number}} transfer */
function progress({ path, size, sent }) {
  return h(
    "div",
    null,
    h("p", { class: "clip" }, visible(path)),
    meter(sent / size, `${formatBytes(sent)} of ${formatBytes(size)}`),
  );
}

/**
 * Returns a function that asks whether to replace a file, unless an earlier answer was for all.
 * @param {boolean} isOfSeveral
 */
function replacementQuestion(isOfSeveral) {
  const forAll = h("input", { type: "checkbox" });
  const choice = h("label", { class: "selectable" }, forAll, "Give this answer for all files that exist");
  let answer = false;
  return async (/** @type {string} */ path) => {
    const question = { title: "Replace this file?", action: "Replace", kind: /** @type {const} */ ("danger") };
    if (!forAll.checked) answer = await dialog(question, h("code", null, visible(path)), isOfSeveral && choice);
    return answer;
  };
}

/** @param {Page} page @param {string} folder @param {File[]} files */
async function uploadAll(page, folder, files) {
  const mayReplace = replacementQuestion(files.length > 1);
  for (const file of files) {
    const transfer = { path: join(folder, file.webkitRelativePath || file.name), size: file.size, sent: 0 };
    const report = (/** @type {number} */ sent) => {
      uploads.add(Object.assign(transfer, { sent }));
      uploadEvents.dispatchEvent(new Event("progress"));
    };
    try {
      const isTaken = await exists(page, transfer.path);
      if (isTaken && !(await mayReplace(transfer.path))) continue;
      report(0);
      await upload(url(transfer.path, "CREATE", { data: "true", overwrite: String(isTaken) }), file, report);
      toast(`Uploaded ${visible(file.name)}`);
    } catch (error) {
      toast(describe(error), "bad");
    }
    uploads.delete(transfer);
    uploadEvents.dispatchEvent(new Event("end"));
  }
}

/**
 * Asks the first step of an upload, which also checks the permission before any byte is sent.
 * @param {Page} page
 * @param {string} path
 */
async function exists(page, path) {
  const response = await page.request(url(path, "CREATE", { noredirect: "true" }), { method: "PUT", allow: [403] });
  if (response.ok) return false;
  const { RemoteException: refusal, error } = await response.json();
  if (refusal?.exception !== "FileAlreadyExistsException")
    throw new RequestError(response.status, refusal?.message ?? error);

  /** @type {{FileStatus: Status}} */
  const { FileStatus: taken } = await page.json(url(path, "GETFILESTATUS"), { signal: undefined });
  if (taken.type === "DIRECTORY") throw new Error(`${visible(path)} is a folder, so a file cannot have that name`);
  return true;
}
