// Rows can be created, edited, paged through and deleted. A concurrent write becomes a sibling.

import assert from "node:assert/strict";
import { press } from "../harness.js";

export const expected = [404];

export default async function ({ page, cluster }) {
  const keys = `${cluster.url}/store/keys/default`;
  await page.goto(`${cluster.url}/#/store`);
  await press(page, "New row");
  await page.getByRole("textbox", { name: "Key", exact: true }).fill("carts/ann");
  await page.getByRole("textbox", { name: "Value" }).fill("milk");
  await press(page, "Create");
  await page.getByRole("heading", { name: "carts/ann" }).waitFor();

  await cluster.run("store", "put", "carts/ann", "eggs");
  await page.getByRole("textbox", { name: "Value" }).fill("tea");
  await press(page, "Save");
  await page.getByText("This row has 2 values").waitFor();
  await page.getByRole("textbox", { name: "Value" }).first().fill("eggs, tea");
  await press(page, "Save");
  await page.getByText("This row has 2 values").waitFor({ state: "detached" });
  assert.equal(await (await fetch(`${keys}/carts/ann`)).text(), "eggs, tea");
  await press(page, "Delete");
  await press(page, "Delete");
  await page.getByRole("button", { name: "New row" }).waitFor();
  assert.equal((await fetch(`${keys}/carts/ann`)).status, 404);

  await press(page, "New row");
  await page.getByRole("textbox", { name: "Key", exact: true }).fill("session");
  await page.getByRole("textbox", { name: "Time to live" }).fill("2h");
  await press(page, "Create");
  await page.getByText("expires in 1 h").waitFor();
  const deadline = async () => (await fetch(`${keys}/session`)).headers.get("synod-expires-ms");
  const before = await deadline();
  await page.getByRole("textbox", { name: "Value" }).fill("edited");
  await press(page, "Save");
  await page.getByText("6 B · expires in").waitFor();
  assert.equal(await deadline(), before);
  await page.goto(`${cluster.url}/#/store`);

  const names = Array.from({ length: 70 }, (_, index) => `many/${index}`);
  for (const name of names) await fetch(`${keys}/${name}`, { method: "PUT", body: "v" });
  await page.getByRole("searchbox").fill("many/");
  await page.keyboard.press("Enter");
  await page.getByText("50 rows").waitFor();
  const listed = await page.locator("tbody a").allInnerTexts();
  await page.getByRole("link", { name: "Next" }).click();
  await page.getByText("20 rows").waitFor();
  assert.deepEqual([...listed, ...(await page.locator("tbody a").allInnerTexts())].sort(), names.sort());
}
