// A symbolic link shows its target, and offers no download.

import assert from "node:assert/strict";
import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";

export default async function ({ page, cluster }) {
  mkdirSync(join(cluster.dir, "links"));
  symlinkSync("../elsewhere", join(cluster.dir, "links/latest"));
  await cluster.run("fs", "put", "-r", "links", "/links");

  const downloads = page.getByRole("link", { name: "Download" });
  await page.goto(`${cluster.url}/#/fs?path=/links`);
  await page.getByRole("cell", { name: "symbolic link" }).waitFor();
  assert.equal(await downloads.count(), 0);
  await page.getByRole("link", { name: "latest" }).click();
  await page.getByText("../elsewhere").waitFor();
  assert.equal(await downloads.count(), 0);
}
