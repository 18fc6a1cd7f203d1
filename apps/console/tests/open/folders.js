// Keys appear as folders, which can be searched and deleted.

import assert from "node:assert/strict";
import { checkAccessibility, press } from "../harness.js";

export default async function ({ page, cluster }) {
  for (const key of ["conf/db", "conf/db ", "conf/web/a", "conf/web/deep/db", "conf/website"])
    await cluster.run("kv", "put", key, "v");
  const listed = async (summary) => {
    await page.getByText(summary, { exact: true }).waitFor();
    return page.locator("tbody a").allInnerTexts();
  };

  await page.goto(`${cluster.url}/#/kv`);
  await page.getByRole("link", { name: "conf/" }).click();
  assert.deepEqual(await listed("1 folder and 3 keys"), ["web/", "db", "db␣", "website"]);
  await page.getByRole("searchbox").fill("db");
  await page.keyboard.press("Enter");
  assert.deepEqual(await listed("3 keys"), ["db", "db␣", "web/deep/db"]);

  await page.goBack();
  await press(page, "Delete web/");
  await page.getByText("Delete this folder with its 2 keys?").waitFor();
  await checkAccessibility(page);
  await press(page, "Delete");
  await page.getByText("Deleted 2 keys").waitFor();
  assert.deepEqual(await listed("3 keys"), ["db", "db␣", "website"]);
}
