// The resources that each service uses on each node.

import { card, formatBytes, formatCount, h, meter, table } from "./kit.js";

/** The figures of one node, by service and by name. @typedef {Record<string, Record<string, number>>} Usage */

const RESOURCES = ["Disk", "Memory", "Buffers", "Connections"];
/** Number of resources that fit on a narrow screen. */
const NARROW_RESOURCES = 2;
/** Maximum number of services in a cell. */
const MAX_SERVICES = 3;
/** The fraction of its limit from which a service is highlighted. */
const NEARLY_FULL = 0.8;

/**
 * Older nodes report no figures, and have no row.
 * @param {import("./findings.js").Check[]} checks
 */
export function usageCard(checks) {
  const nodes = checks.flatMap((check) => Object.entries(check.usage ?? {}));
  if (nodes.length === 0) return null;
  const columns = ["Node", ...RESOURCES.map((title, index) => ({ title, wide: index >= NARROW_RESOURCES }))];
  const rows = nodes.map(([node, usage]) => [node, ...RESOURCES.map((title) => users(usage, title.toLowerCase()))]);
  const title = ["Resources", h("small", null, "the largest users, each with its limit")];
  const element = card(title, table(columns, rows));
  element.classList.add("usage");
  return element;
}

/** @param {Usage} usage @param {string} resource */
function users(usage, resource) {
  const unit = resource === "connections" ? "" : "_bytes";
  const format = unit ? formatBytes : formatCount;
  const services = Object.entries(usage)
    .map(([name, figures]) => ({
      name,
      used: figures[`${resource}_used${unit}`] ?? 0,
      limit: figures[`${resource}_limit${unit}`] ?? Infinity,
    }))
    .filter(({ used }) => used > 0)
    .sort((a, b) => b.used - a.used);
  const meters = services.slice(0, MAX_SERVICES).map(({ name, used, limit }) => {
    // An unlimited resource has a limit near 2^64.
    const label = `${name} ${format(used)}${Number.isSafeInteger(limit) ? ` of ${format(limit)}` : ""}`;
    return meter(used / limit, label, used >= NEARLY_FULL * limit ? "warn" : "info");
  });

  const others = services.slice(MAX_SERVICES).reduce((sum, { used }) => sum + used, 0);
  const own = resource === "disk" ? usage.cluster : undefined;
  const notes = Object.entries({ others, log: own?.log_bytes, "held in advance": own?.held_bytes }).flatMap(
    ([name, amount]) => (amount ? h("small", null, `${name} ${format(amount)}`) : []),
  );
  return meters.length + notes.length > 0 ? h("div", { class: "stack" }, meters, notes) : "–";
}
