// The leases and locks in the console's page for keys.

import { badge, button, card, confirmDanger, crumbs, empty, facts, formatCount, formatDuration } from "/console/kit.js";
import { h, header, hint, keyParams, meter, plural, table, toast, visible } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("/console/kit.js").Datum} Datum */
/** @typedef {{lease: string, ttl_s: number, remaining_s: number, key_count: number | null, keys: Datum[] | null}} Lease */
/** @typedef {{key: Datum, lease: string | null, create_revision: number}} Contender */
/** @typedef {{name: Datum, count: number, queue: Contender[]}} Lock */

// A node reads the keys of all leases to find the locks.
const REFRESH_MS = 5000;
const HIDDEN_KEYS = "Has keys that you may not read";

/** @param {Page} page @param {string} lease */
export function leaseLink(page, lease) {
  return h("a", { class: "mono", href: page.link({ lease }) }, lease);
}

/** @param {Page} page @param {Datum} key */
function keyLink(page, key) {
  return h("a", { class: "mono", href: page.link(keyParams(key)) }, visible(key));
}

/** @param {Lease} lease */
function timeLeft({ ttl_s, remaining_s }) {
  const seconds = (/** @type {number} */ count) => (count === 0 ? "0 s" : formatDuration(1000 * count));
  return meter(remaining_s / ttl_s, `${seconds(remaining_s)} of ${seconds(ttl_s)}`);
}

/** A note on the items that the server has only counted. @param {number} count @param {unknown[]} listed */
function rest(count, listed) {
  return count > listed.length && h("small", null, `And ${plural(count - listed.length, "other")}.`);
}

/** @param {Page} page */
export function showLeases(page) {
  return page.poll(REFRESH_MS, async () => {
    /** @type {[{count: number, locks: Lock[]}, {count: number, leases: Lease[]}]} */
    const [locks, leases] = await Promise.all([page.json("/kv?locks"), page.json("/kv?leases")]);
    const lockColumns = ["Lock", "State", "Lease", { title: "Fencing revision", numeric: true, wide: true }];
    const lockRows = locks.locks.flatMap((lock) => contenderRows(page, lock));
    const leaseRows = leases.leases.map((lease) => [
      leaseLink(page, lease.lease),
      timeLeft(lease),
      lease.keys === null
        ? h("span", { class: "muted" }, HIDDEN_KEYS)
        : [...lease.keys.map((key) => keyLink(page, key)), rest(lease.key_count ?? 0, lease.keys)],
    ]);
    const noLocks = empty("No lock is held", "Hold one while a command runs:", "synod kv lock nightly -- sleep 60");
    const noLeases = empty("No leases", "A lease deletes its keys unless it is renewed:", "synod kv put a b --ttl 1m");
    page.show(
      header(crumbs([["Keys", page.link()], ["Leases and locks"]])),
      card("Locks", table(lockColumns, lockRows, noLocks), rest(locks.count, locks.locks)),
      card(
        "Leases",
        table(["Lease", "Time left", { title: "Keys", wide: true }], leaseRows, noLeases),
        rest(leases.count, leases.leases),
      ),
    );
  });
}

/** A row for the holder, and one for each waiter in the order of their turns. @param {Page} page @param {Lock} lock */
function contenderRows(page, { name, count, queue }) {
  return queue.map(({ key, lease, create_revision }, place) => [
    h("span", { class: "mono" }, visible(name)),
    place === 0 ? badge("Holds", "good") : badge(`Waits, ${place} of ${formatCount(count - 1)}`, "idle"),
    lease === null ? ["None: ", keyLink(page, key)] : leaseLink(page, lease),
    create_revision,
  ]);
}

/** @param {Page} page @param {string} id */
export function showLease(page, id) {
  const path = `/kv?lease=${encodeURIComponent(id)}`;
  const revoke = async () => {
    await page.request(path, { method: "DELETE" });
    toast("Lease revoked");
    page.go({ view: "leases" });
  };
  const warning = "Its keys are deleted. A lock passes to the next waiter, although its holder may still be running.";
  const confirm = () => confirmDanger("Revoke this lease?", "Revoke", revoke, h("p", null, warning));

  return page.poll(REFRESH_MS, async () => {
    const response = await page.request(path, { allow: [404] });
    const title = crumbs([["Keys", page.link()], ["Leases and locks", page.link({ view: "leases" })], [id]]);
    if (!response.ok)
      return page.show(header(title), card(null, empty("No such lease", "It has expired, or was revoked.")));

    /** @type {Lease} */
    const lease = await response.json();
    const keys = lease.keys ?? [];
    const mayRevoke = page.may("write") && keys.every((key) => page.may("write", key));
    const rows = keys.map((key) => [keyLink(page, key)]);
    page.show(
      header(title, mayRevoke && button("Revoke", confirm, "danger")),
      card(
        null,
        facts([
          ["Time left", timeLeft(lease)],
          ["Keys", lease.key_count ?? "–"],
        ]),
      ),
      card(null, table(["Key"], rows, empty(lease.keys ? "No keys" : HIDDEN_KEYS)), rest(lease.key_count ?? 0, keys)),
      hint(`synod kv lease show ${lease.lease}`),
    );
  });
}
