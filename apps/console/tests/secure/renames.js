// Files and folders can be renamed, which replaces nothing.

import assert from "node:assert/strict";
import { openAsRoot, press } from "../harness.js";

export const expected = [403, 404];

export default async function ({ page, cluster }) {
  await cluster.feed("first", "fs", "put", "-", "/names/a");
  await cluster.feed("second", "fs", "put", "-", "/names/b");
  await openAsRoot(page, cluster, "fs?path=/names/a");
  await press(page, "Rename");
  await page.keyboard.type("b\n");
  await page.getByRole("dialog").getByText("/names/b exists already").waitFor();
  await page.getByLabel("New path").fill("/absent/a");
  await press(page, "Rename");
  await page.getByText("The folder for /absent/a does not exist").waitFor();
  await page.getByLabel("New path").fill("/names/c #1");
  await press(page, "Rename");
  await page.getByRole("heading", { name: "c #1" }).waitFor();

  await page.goto(`${cluster.url}/#/fs`);
  await page.getByRole("checkbox", { name: "Select names" }).check();
  await press(page, "Rename");
  await page.keyboard.type("renamed\n");
  await page.getByRole("link", { name: "renamed" }).waitFor();
  assert.equal(await cluster.run("fs", "cat", "/renamed/b"), "second");
  assert.equal(await cluster.run("fs", "cat", "/renamed/c #1"), "first");
}
