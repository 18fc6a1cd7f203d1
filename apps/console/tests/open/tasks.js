// An app can be run, followed and stopped from a node that is not the master.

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
  await press(page, "Stop");
  await press(page, "Stop");
  await page.getByText("Killed", { exact: true }).waitFor();
}
