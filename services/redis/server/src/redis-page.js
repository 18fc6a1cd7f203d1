// The console's page for the durable mode: its keys, address and memory.

import { card, command, crumbs, formatBytes, formatCount, header, hint, notice, stats } from "/console/kit.js";
import { showKeys } from "./cache-keys.js";

/**
 * @typedef {{id: number, address: string | null, leader: number | null, keys: number, used_bytes: number,
 *   max_memory_bytes: number, connections: number}} Status
 */

/** @param {import("/console/kit.js").Page} page */
export default async function (page) {
  if (page.params.get("view") !== "status") return showKeys(page, "Redis");
  await page.poll(1000, async () => {
    /** @type {Status} */
    const status = await page.json("/redis/status");
    page.show(
      header(crumbs([["Redis", page.link()], ["Status"]])),
      status.leader === null ? notice("bad", `Node ${status.id} knows no leader, so its clients wait.`) : null,
      stats([
        ["Keys", formatCount(status.keys), "in all databases"],
        ["Memory", formatBytes(status.used_bytes), `of ${formatBytes(status.max_memory_bytes)}`],
        ["Clients", formatCount(status.connections), "at this node"],
        ["Leader", status.leader === null ? "none" : `node ${status.leader}`, "runs all commands"],
      ]),
      card("Address of this node", command(status.address ?? "The port is not open.")),
      hint("synod redis keys"),
    );
  });
}
