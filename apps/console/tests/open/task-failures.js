// An app in a crash loop is failing and has one row. Its log is shown without escape codes, and saved with them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { press, until } from "../harness.js";

const LOG = "10 %\r\x1b[2K\x1b]0;title\x07\x1b[1;31mbroken\x1b[0m\n";

export default async function ({ page, cluster }) {
  const task = { command: { value: `printf %s '${LOG}'; exit 3` } };
  const app = { name: "crash", task, resources: { cpus: 0.01, mem: 64 }, restart: "always" };
  await page.request.post(`${cluster.url}/tasks/run`, { data: app, failOnStatusCode: true });
  await until("two tasks have failed", async () => {
    const { tasks } = await (await fetch(`${cluster.url}/tasks/overview?name=crash`)).json();
    return tasks.filter(({ state }) => state === "failed").length >= 2;
  });

  await page.goto(`${cluster.url}/#/tasks`);
  await page.getByRole("row", { name: "crash Failing exit code 3" }).waitFor();
  const tasks = page.getByRole("link", { name: "crash.0." });
  assert.equal(await tasks.count(), 1);

  await page.getByRole("link", { name: "crash", exact: true }).click();
  await page.getByRole("heading", { name: "Definition" }).waitFor();
  await tasks.last().click();
  assert.equal((await page.getByRole("group", { name: "Standard output" }).innerText()).trim(), "broken");
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download")]);
  assert.equal(readFileSync(await download.path(), "utf8"), LOG);
  await cluster.run("tasks", "stop", "crash", "--timeout-ms", "60000");
}
