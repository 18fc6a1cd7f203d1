// An app can be run, followed and stopped from a node that is not the master. Updates and drains are shown.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { press } from "../harness.js";

export const expected = [400];

export default async function ({ page, cluster }) {
  const { services } = await (await fetch(`${cluster.url}/status`)).json();
  const signal = join(cluster.dir, "go-on");
  await page.goto(`${cluster.urls[services.tasks.leader % 3]}/#/tasks`);
  await press(page, "Run an app");
  await page.getByLabel("Name").fill("bad name");
  await page
    .locator("[name=command]")
    .fill(`echo first; until [ -e '${signal}' ]; do sleep 0.2; done; echo second >&2; sleep 600`);
  await press(page, "Run");
  await page.getByRole("dialog").getByText("letters, digits").waitFor();
  await page.getByLabel("Name").fill("talker");
  await press(page, "Run");

  await page.getByRole("link", { name: "talker.0." }).click();
  await page.getByRole("group", { name: "Standard output" }).getByText("first").waitFor();
  writeFileSync(signal, "");
  await page.getByRole("group", { name: "Standard error" }).getByText("second").waitFor();

  await page.goBack();
  await press(page, "Restart");
  await press(page, "Restart");
  await page.getByText("Restarting talker").waitFor();
  await press(page, "Stop");
  await press(page, "Stop");
  await page.getByText("Killed", { exact: true }).first().waitFor();

  // The second version never passes its health check, so its update stays in progress.
  const apply = (lines, ...flags) =>
    cluster.feed(`name = "shop"\ncommand = "sleep 600"\n${lines}`, "tasks", "apply", "-", ...flags);
  await apply(`update.min_healthy = "0s"`);
  await apply(`health_command = "false"`, "--detach");
  await page.goto(`${cluster.url}/#/tasks?app=shop`);
  await page.getByText("0 of 1 ready on version 2").waitFor();
  await page
    .getByRole("cell", { name: /^node\d$/ })
    .first()
    .waitFor();
  await press(page, "Roll back");
  await press(page, "Roll back");
  await page.getByText("Version 2 was given up").waitFor();
  await page.getByRole("row", { name: "2 Rolled back" }).waitFor();
  await page.getByRole("row", { name: "1 (current)" }).waitFor();
  await page.getByRole("group", { name: "Definition" }).getByText('command = "sleep 600"').waitFor();
  await page
    .getByText(/^Uses .* CPU/)
    .first()
    .waitFor();

  await page.goto(`${cluster.url}/#/tasks`);
  const agent = page.getByRole("row", { name: "node1 127.0.0.1" });
  await agent.getByRole("button", { name: "Drain" }).click();
  await press(page, "Drain");
  await agent.getByText("Drained", { exact: true }).waitFor();
  await agent.getByRole("button", { name: "Undrain" }).click();
  await press(page, "Undrain");
  await agent.getByText("Connected", { exact: true }).waitFor();
  await cluster.run("tasks", "stop", "shop", "--timeout-ms", "60000");
}
