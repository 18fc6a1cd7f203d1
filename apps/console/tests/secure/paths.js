// A grant on a path of ZooKeeper covers that path and what is below it, and no sibling.

import assert from "node:assert/strict";
import { logInAs, press } from "../harness.js";

export const expected = [403];

export default async function ({ page, cluster }) {
  const run = (command) => cluster.run(...command.split(" "));
  for (const path of ["/shop/cart", "/shopping-payroll/wage", "/mail/inbox", "/mailbox/key"])
    await run(`zookeeper create -p ${path}`);

  await logInAs(page, cluster, "root");
  await page.goto(`${cluster.url}/#/auth`);
  await press(page, "New role");
  for (const [name, value] of Object.entries({ role: "paths", service: "zookeeper", prefix: "/shop" }))
    await page.locator(`dialog [name=${name}]`).fill(value);
  await press(page, "Grant");
  await page.getByText("read on zookeeper /shop").waitFor();
  await run("roles grant paths read zookeeper /mail");
  await run("users add pat --role paths");

  await logInAs(page, cluster, "pat");
  const read = async (path) => {
    await page.goto("about:blank");
    await page.goto(`${cluster.url}/#/zookeeper?prefix=${path}/`);
    const outcome = page.getByText("You have no access to this").or(page.getByRole("cell"));
    return (await outcome.first().innerText()).trim();
  };
  assert.match(await read("/shop"), /cart/);
  assert.match(await read("/mail"), /inbox/);
  assert.match(await read("/shopping-payroll"), /no access/);
  assert.match(await read("/mailbox"), /no access/);

  await run("roles revoke paths read zookeeper /shop");
  assert.match(await read("/shop"), /no access/);
}
