// The next user of a tab finds nothing of the last one.

import assert from "node:assert/strict";
import { openAsRoot, press } from "../harness.js";

export const expected = [0, 401];

export default async function ({ page, cluster }) {
  await cluster.run("roles", "grant", "mailer", "read,write", "queue", "mail");
  await cluster.feed("correct horse\n", "users", "add", "eve", "--role", "mailer", "--password");
  await cluster.run("queue", "push", "--queue", "payroll", "classified");
  await openAsRoot(page, cluster, "kv?contains=classified");
  await page.getByText("No matching keys").waitFor();
  await page.goto(`${cluster.url}/#/queue?name=payroll`);
  await press(page, "Take a task");
  await page.getByRole("heading", { name: "Taken by you" }).waitFor();
  await page.goto(`${cluster.url}/#/store?prefix=classified`);
  await page.goBack();
  await press(page, "Log out");

  await page.getByLabel("User").fill("eve");
  await page.getByLabel("Password").fill("correct horse");
  await press(page, "Log in");
  await page.getByRole("link", { name: "Queue" }).click();
  await page.getByRole("heading", { name: "Push a task" }).waitFor();
  assert.doesNotMatch(await page.content(), /classified|payroll/);
  const kept = await page.evaluate(() => [navigation.entries().map(({ url }) => url), localStorage, sessionStorage]);
  assert.doesNotMatch(JSON.stringify(kept), /classified|payroll/);
}
