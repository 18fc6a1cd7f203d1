// The console's page for the cache: its keys, addresses, shards, memory and moves.

import { badge, card, crumbs, empty, formatBytes, formatCount, h, header, hint, meter } from "/console/kit.js";
import { notice, stack, stats, table } from "/console/kit.js";
import { showKeys } from "./cache-keys.js";

/** @typedef {{id: number, cluster: string, plain: string, up: boolean, used_bytes: number, max_memory_bytes: number}} Host */
/** @typedef {{host: number, up: boolean, in_sync: boolean, offset: number | null, keys: number, used_bytes: number}} Copy */
/** @typedef {{id: number, slots: number, primary: number | null, copies: Copy[]}} Shard */
/** @typedef {{first_slot: number, last_slot: number, from: number, to: number, phase: string}} Move */
/** @typedef {{safe: boolean, hosts: Host[], shards: Shard[], moves: Move[]}} Status */

/** @param {Shard} shard */
const primaryOf = (shard) => shard.copies.find((copy) => copy.host === shard.primary);

/** @param {Shard} shard */
function shardRow(shard) {
  const primary = primaryOf(shard);
  const replicas = shard.copies.filter((copy) => copy !== primary);
  // Hosts report at different moments, so a replica can appear to be ahead.
  const lags = replicas
    .filter((copy) => copy.up)
    .map((copy) => Math.max(0, (primary?.offset ?? 0) - (copy.offset ?? 0)));
  const state = (/** @type {Copy} */ { host, up, in_sync: isInSync }) => {
    if (!up) return badge(`node ${host} down`, "bad");
    return isInSync ? badge(`node ${host} in sync`, "good") : badge(`node ${host} behind`, "warn");
  };
  return [
    shard.id,
    primary ? `node ${primary.host}` : badge("none", "bad"),
    replicas.map((copy) => h("div", {}, state(copy))),
    primary && lags.length > 0 ? formatBytes(Math.max(...lags)) : "–",
    formatCount(shard.slots),
    primary ? formatCount(primary.keys) : "–",
  ];
}

/** @param {Host} host */
function hostRow({ id, up, plain, cluster, used_bytes: used, max_memory_bytes: limit }) {
  const memory = limit > 0 ? meter(used / limit, `${formatBytes(used)} of ${formatBytes(limit)}`) : formatBytes(used);
  const mono = (/** @type {string} */ address) => h("span", { class: "mono" }, address);
  return [id, stack(mono(plain), ["cluster port ", mono(cluster)]), up ? memory : badge("down", "bad")];
}

/** @param {Move} move */
function moveRow({ first_slot: first, last_slot: last, from, to, phase }) {
  return [`${first}–${last}`, `shard ${from}`, `shard ${to}`, phase];
}

/** @param {import("/console/kit.js").Page} page */
export default async function (page) {
  if (page.params.get("view") !== "status") return showKeys(page, "Cache");
  const shardColumns = [
    "Shard",
    "Primary",
    "Replica",
    { title: "Lag", numeric: true, wide: true },
    { title: "Slots", numeric: true, wide: true },
    { title: "Keys", numeric: true, wide: true },
  ];
  await page.poll(1000, async () => {
    /** @type {Status} */
    const { safe, hosts, shards, moves } = await page.json("/cache/status");
    const keys = shards.reduce((sum, shard) => sum + (primaryOf(shard)?.keys ?? 0), 0);
    const bytes = hosts.reduce((sum, host) => sum + host.used_bytes, 0);
    const isPartlyDown = shards.some((shard) => shard.slots > 0 && !primaryOf(shard)?.up);
    const isKnown = shards.length > 0 && !isPartlyDown;
    page.show(
      header(crumbs([["Cache", page.link()], ["Status"]])),
      isPartlyDown ? notice("bad", "A shard has no working primary. Commands on its keys wait.") : null,
      stats([
        ["Keys", isKnown ? formatCount(keys) : "–", "in memory only"],
        ["Memory", isKnown ? formatBytes(bytes) : "–", "with replicas"],
        ["Mode", safe ? "Safe" : "Fast", safe ? "writes wait for the replica" : "a failover can lose writes"],
      ]),
      card("Shards", table(shardColumns, shards.map(shardRow), empty("The cache is starting"))),
      card("Nodes", table(["Node", "Redis address", "Memory"], hosts.map(hostRow))),
      moves.length > 0 ? card("Moves", table(["Slots", "From", "To", "Phase"], moves.map(moveRow))) : null,
      hint("synod cache status"),
    );
  });
}
