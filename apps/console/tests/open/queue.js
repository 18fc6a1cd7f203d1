// A task can be pushed, taken, given back, retried, finished and purged, and the writes appear in the overview's charts.

import assert from "node:assert/strict";
import { press, until } from "../harness.js";

export default async function ({ page, cluster }) {
  await page.goto(`${cluster.url}/#/queue`);
  await page.getByRole("textbox", { name: "Work" }).fill(`<b>resize</b> ${"cat.jpg ".repeat(99)}last.jpg`);
  await page.getByRole("textbox", { name: "Queue" }).fill("..");
  await press(page, "Push");
  await page.getByText("The names . and .. are not allowed").waitFor();
  await page.getByRole("textbox", { name: "Queue" }).fill("default");
  await page.getByRole("textbox", { name: "Work" }).fill(await page.locator(".toasts code").innerText());
  await press(page, "Close");
  await press(page, "Push");
  await page.getByRole("button", { name: "<b>resize</b>" }).click();
  await page.getByRole("dialog").getByText("last.jpg").waitFor();
  await press(page, "Done");
  await press(page, "Take a task");
  await page.getByRole("row", { name: /<b>resize<.b> .* Taken/ }).waitFor();
  await press(page, "Done");
  await page.getByText("is done").waitFor();
  assert.deepEqual(await (await fetch(`${cluster.url}/queue/size`, { method: "POST" })).json(), { Size: [0, 0] });

  await page.getByRole("textbox", { name: "Queue" }).fill("mail");
  await page.getByRole("textbox", { name: "Work" }).fill("greet");
  await press(page, "Push");
  await page.getByRole("heading", { name: "Tasks of mail" }).waitFor();
  await press(page, "Limit attempts");
  await page.getByRole("spinbutton", { name: "Attempts" }).fill("1");
  await press(page, "Save");
  await page.getByText("after 1 attempt").waitFor();
  await press(page, "Take a task");
  await press(page, "Give back");
  await page.getByRole("row", { name: "greet Dead" }).waitFor();
  await press(page, "Retry");
  await page.getByRole("row", { name: "greet Waiting" }).waitFor();

  await page.getByRole("combobox", { name: "State" }).selectOption("Dead");
  await page.getByText("No task is in this state").waitFor();
  await page.getByRole("link", { name: "mail" }).click();
  await page.getByRole("row", { name: "greet Waiting" }).waitFor();
  for (const name of ["default", "mail"]) {
    await page.getByRole("combobox", { name: "Shown queue" }).selectOption(name);
    await page.getByRole("heading", { name: `Tasks of ${name}` }).waitFor();
  }
  await press(page, "Purge");
  await page.getByRole("dialog", { name: "Purge all tasks of mail?" }).waitFor();
  await press(page, "Purge");
  await page.getByText("This queue is empty").waitFor();
  assert.equal(await cluster.run("queue", "status", "--queue", "mail"), "0 waiting, 0 taken, 0 delayed, 0 dead\n");

  await page.getByRole("link", { name: "Overview" }).click();
  await until("the charts show writes and their latency", async () => {
    await fetch(`${cluster.url}/kv/load`, { method: "PUT", body: "v" });
    const legends = (await page.locator(".legend").allInnerTexts()).join();
    return /Writes [1-9]/.test(legends) && /Median [\d.]+ m?s/.test(legends);
  });
}
