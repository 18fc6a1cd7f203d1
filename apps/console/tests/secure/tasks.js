// A user with a prefix sees the number of her live tasks.

import assert from "node:assert/strict";
import { logInAs } from "../harness.js";

export default async function ({ page, cluster }) {
  await cluster.run("roles", "grant", "ida", "read,write", "tasks", "ida-");
  await cluster.run("users", "add", "ida", "--role", "ida");
  await cluster.run("tasks", "run", "--name", "ida-app", "--timeout", "60s", "--", "sleep", "600");
  await logInAs(page, cluster, "ida");
  await page.goto(`${cluster.url}/#/tasks`);
  assert.match(await page.locator(".stats").innerText(), /Live tasks\s+1\s/i);
  assert.doesNotMatch(await page.locator("main").innerText(), /No agent/);
}
