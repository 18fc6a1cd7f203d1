// A task can be pushed, taken and finished, and the writes appear in the overview's charts.

import assert from "node:assert/strict";
import { press, until } from "../harness.js";

export default async function ({ page, cluster }) {
  await page.goto(`${cluster.url}/#/queue`);
  await page.getByRole("textbox", { name: "Work" }).fill("<b>resize</b>");
  await press(page, "Push");
  await page.getByText("Pushed task").waitFor();
  await press(page, "Take a task");
  await page.getByRole("cell", { name: "<b>resize</b>" }).waitFor();
  await press(page, "Done");
  await page.getByText("is done").waitFor();
  assert.deepEqual(await (await fetch(`${cluster.url}/queue/size`, { method: "POST" })).json(), { Size: [0, 0] });

  await page.getByRole("link", { name: "Overview" }).click();
  await until("the charts show writes and their latency", async () => {
    await fetch(`${cluster.url}/kv/load`, { method: "PUT", body: "v" });
    const legends = (await page.locator(".legend").allInnerTexts()).join();
    return /Writes [1-9]/.test(legends) && /Median [\d.]+ m?s/.test(legends);
  });
}
