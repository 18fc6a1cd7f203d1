// Images and files of records are shown as such, and a whole folder can be uploaded.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT, press } from "../harness.js";

export default async function ({ page, cluster }) {
  // Bytes after the end of the image make the file longer than a preview of text.
  const image = Buffer.concat([readFileSync(join(ROOT, "docs/images/console-files.png")), Buffer.alloc(64 << 10)]);
  mkdirSync(join(cluster.dir, "album/2024"), { recursive: true });
  writeFileSync(join(cluster.dir, "album/2024/picture"), image);
  await page.goto(`${cluster.url}/#/fs`);
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, "Upload a folder")]);
  await chooser.setFiles(join(cluster.dir, "album"));
  await page.getByText("Uploaded picture").waitFor();
  await page.goto(`${cluster.url}/#/fs?path=/album/2024/picture`);
  await page.locator(`canvas[width="${image.readUInt32BE(16)}"]`).waitFor();

  await cluster.run("fs", "append", "/records", "first", "second\nline");
  await page.goto(`${cluster.url}/#/fs?path=/records`);
  assert.equal(await page.getByRole("group", { name: "Contents" }).innerText(), "first\nsecond\\nline");
}
