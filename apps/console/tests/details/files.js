// Files can be replaced all at once, and shared or not for a stated reason.

import assert from "node:assert/strict";
import { checkAccessibility, openAsRoot, press, until } from "../harness.js";

export const expected = [403];

const put = (cluster, path, text) => cluster.feed(text, "fs", "put", "-", path);

async function aFileOutsideABucketSaysWhyItHasNoLink({ page, cluster }) {
  await put(cluster, "/unshared", "text");
  await openAsRoot(page, cluster, "fs?path=/unshared");
  await press(page, "Make a link");
  await page.getByText("move the file into /buckets/BUCKET/").waitFor();
}

async function oneAnswerReplacesAllFiles({ page, cluster }) {
  const names = ["a", "b", "c"];
  for (const name of names) await put(cluster, `/replaced/${name}`, "old");
  await openAsRoot(page, cluster, "fs?path=/replaced");
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, "Upload")]);
  await chooser.setFiles(names.map((name) => ({ name, mimeType: "text/plain", buffer: Buffer.from("new") })));
  await page.getByRole("dialog").getByText("/replaced/a").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").getByText("/replaced/b").waitFor();
  await page.getByRole("checkbox", { name: "for all files" }).check();
  await checkAccessibility(page);
  await press(page, "Replace");
  const read = (name) => cluster.run("fs", "cat", `/replaced/${name}`);
  await until("the last file is replaced", async () => (await read("c").catch(String)) === "new");
  assert.deepEqual(await Promise.all(names.map(read)), ["old", "new", "new"]);
}

export default [aFileOutsideABucketSaysWhyItHasNoLink, oneAnswerReplacesAllFiles];
