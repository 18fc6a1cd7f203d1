// The cache's page shows the shards, the addresses for clients, and keys as they are written.

import assert from "node:assert/strict";
import { until } from "../harness.js";

export default async function ({ page, cluster }) {
  const { hosts } = JSON.parse(await cluster.run("cache", "status", "--wait", "--json", "--timeout", "60s"));
  await page.goto(`${cluster.url}/#/cache?view=status`);
  await page.getByRole("heading", { name: "Cache", level: 1 }).waitFor();
  await until("three replicas are in sync", async () => (await page.getByText(/node \d in sync/).count()) === 3);
  assert.equal(hosts.length, 3);
  for (const { plain, cluster: address } of hosts) {
    await page.getByText(plain).waitFor();
    await page.getByText(address).waitFor();
  }

  for (const key of ["a", "b", "c", "d"]) await cluster.run("cache", "set", key, "1", "--timeout", "60s");
  await until("the keys are counted", async () => /Keys\s+4\s/i.test(await page.locator(".stats").innerText()));
  await page.getByRole("heading").getByRole("link", { name: "Cache" }).click();
  await page.getByText("4 keys").waitFor();
  await page.getByRole("row", { name: "d 1 String" }).waitFor();
  await page.getByRole("combobox", { name: "Type" }).selectOption("List");
  await page.getByText("No matching keys").waitFor();
}
