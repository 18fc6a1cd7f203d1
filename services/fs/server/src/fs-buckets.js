// The console's view of buckets: the endpoint, new buckets, what is public, and links that expire.

import { badge, button, card, command, dialog, empty, field, formatCount, formatTime, h } from "/console/kit.js";
import { hint, icon, iconButton, inform, notice, plural, shellQuote, table, toast, visible } from "/console/kit.js";
import { viewHeader } from "./fs-views.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {{root: string, url: string | null}} Endpoint The URL is null if this node does not serve S3. */
/**
 * @typedef {object} Bucket
 * @property {string} name
 * @property {string} path
 * @property {number} entries
 * @property {string} owner
 * @property {{keys: string, allows: string[]}[]} public
 * @property {number} public_objects The objects with a public ACL of their own.
 * @property {string[]} examples The names of a few of them.
 */

/** The choices for the validity of a link, in seconds. S3 allows at most a week. */
const VALIDITIES = { "1 hour": 3600, "1 day": 86_400, "7 days": 604_800, "5 minutes": 300 };

/** @param {Page} page @returns {Promise<Endpoint>} */
export async function fetchEndpoint(page) {
  /** @type {[{root: string, has_tls: boolean}, {ports?: {name: string, address: string}[]}[]]} */
  const [{ root, has_tls }, members] = await Promise.all([
    page.json("/fs/console", { json: "settings" }),
    page.json("/members"),
  ]);
  // Only the node that answers lists its ports.
  const port = members.flatMap(({ ports }) => ports ?? []).find(({ name }) => name === "s3 client");
  return { root: root.replace(/\/$/, ""), url: port ? `${has_tls ? "https" : "http"}://${port.address}` : null };
}

/** @param {Page} page */
export async function showBuckets(page) {
  /** @type {[Endpoint, {buckets: Bucket[], unexamined: number}]} */
  const [endpoint, { buckets, unexamined }] = await Promise.all([
    fetchEndpoint(page),
    page.json("/fs/console", { json: "buckets" }),
  ]);
  const { root, url } = endpoint;
  const rows = buckets.map((bucket) => [
    h("a", { class: "with-icon", href: page.link({ path: bucket.path }) }, icon("fs"), bucket.name),
    access(page, bucket, unexamined > 0),
    formatCount(bucket.entries),
    visible(bucket.owner),
    h(
      "div",
      { class: "row end" },
      url && iconButton("link", `Make a link in ${bucket.name}`, () => makeLink(page, url, bucket.path, "")),
    ),
  ]);
  const columns = ["Bucket", "Without a login", { title: "Entries", numeric: true, wide: true }];
  const none = empty("No buckets", `Each folder in ${visible(root || "/")} is one.`);
  page.show(
    viewHeader(
      page,
      "Buckets",
      page.may("write") && button([icon("plus"), "New bucket"], () => create(page), "primary"),
    ),
    card("Endpoint", url ? command(url, "address") : h("p", { class: "muted" }, "This node does not serve S3.")),
    unexamined > 0 &&
      notice("warn", `Up to ${plural(unexamined, "more object")} may be public, and were not examined.`),
    card(null, table([...columns, { title: "Owner", wide: true }, ""], rows, none)),
    url && hint(`aws s3 ls --endpoint-url ${shellQuote(url)}`),
  );
}

/** @param {Page} page @param {Bucket} bucket @param {boolean} isPartial whether some objects were not examined */
function access(page, { path, public: patterns, public_objects: count, examples }, isPartial) {
  const lines = patterns.map(({ keys, allows }) => {
    const tone = allows.includes("write") || allows.includes("delete") ? "bad" : "warn";
    return [h("code", null, visible(keys)), allows.map((verb) => badge(verb, tone))];
  });
  const names = examples.map((name) => h("a", { href: page.link({ path: `${path}/${name}` }) }, visible(name)));
  if (count > 0) lines.push([badge(plural(count, "public object"), "warn"), names]);
  if (lines.length === 0) return h("span", { class: "muted" }, isPartial ? "none found" : "nothing");
  return h(
    "div",
    { class: "lines" },
    lines.map((line) => h("div", { class: "row" }, ...line)),
  );
}

/** @param {Page} page */
function create(page) {
  const submit = async (/** @type {FormData} */ data) => {
    await page.json("/fs/console", { json: { make_bucket: data.get("name") } });
    toast("The bucket was created");
    page.reload();
  };
  const name = h("input", { name: "name", required: true, autocomplete: "off", autocapitalize: "off" });
  const help = "3 to 63 small letters, digits, dots and dashes. The bucket is private.";
  return dialog({ title: "New bucket", action: "Create", submit }, field("Name", name, help));
}

/**
 * The button that makes a link to a file, or explains why S3 does not serve that file.
 * @param {Page} page
 * @param {Endpoint | null} endpoint
 * @param {string} path
 */
export function linkButton(page, endpoint, path) {
  if (!endpoint) return null;
  const { root, url } = endpoint;
  const [bucket, ...names] = path.startsWith(`${root}/`) ? path.slice(root.length + 1).split("/") : [];
  const refuse = (/** @type {string} */ why) => inform("This file can have no link", h("p", null, why));
  const open = () => {
    if (!url) return refuse("Links lead to S3, which this node does not serve.");
    if (names.length > 0) return makeLink(page, url, `${root}/${bucket}`, names.join("/"));
    return refuse(`Links lead to S3, which serves only buckets. Use Rename to move the file into ${root}/BUCKET/.`);
  };
  return button([icon("link"), "Make a link"], open);
}

/** @param {Page} page @param {string} url the endpoint @param {string} bucket its path @param {string} key */
async function makeLink(page, url, bucket, key) {
  /** @type {import("/console/kit.js").Child[]} */
  let result = [];
  const submit = async (/** @type {FormData} */ data) => {
    // The signature covers the host as a browser sends it: in lower case, and without a default port.
    const { host, origin, href } = new URL(String(data.get("endpoint")));
    if (href !== `${origin}/`) throw new Error("the endpoint is http:// or https:// and a host, without a path");
    const link = { path: `${bucket}/${data.get("key")}`, host, valid_s: Number(data.get("valid")) };
    /** @type {{target: string, expires_ms: number}} */
    const { target, expires_ms } = await page.json("/fs/console", { json: { link } });
    result = [
      h("p", null, `Anyone who has this link may download the object until ${formatTime(expires_ms)}.`),
      command(origin + target, "address"),
    ];
  };
  const options = Object.entries(VALIDITIES).map(([label, value]) => h("option", { value }, label));
  const isMade = await dialog(
    { title: "Make a link that expires", action: "Make the link", submit },
    field("Key", h("input", { name: "key", value: key, required: true, autocomplete: "off", autocapitalize: "off" })),
    field("Valid for", h("select", { name: "valid" }, options)),
    field(
      "Endpoint",
      h("input", { name: "endpoint", type: "url", value: url, required: true }),
      "The address at which the recipient reaches S3.",
    ),
  );
  if (isMade) await inform("The link", ...result);
}
