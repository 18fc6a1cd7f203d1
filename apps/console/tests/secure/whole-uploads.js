// While an upload replaces a file, its link and its download give the old contents. So they do after the upload breaks off.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { chooseFile, logInAs, press, until } from "../harness.js";

/** The console learns from a refusal that the name is taken. The broken upload has no status. */
export const expected = [0, 403];

const FOLDER = "/buckets/reports";

export default async function ({ page, cluster }) {
  const [old, next] = [randomBytes(100_000), randomBytes(4 << 20)];
  await cluster.feed(old, "fs", "put", "-", `${FOLDER}/latest`);
  const stored = () => cluster.run("fs", "ls", "--json", FOLDER);
  const before = await stored();

  await logInAs(page, cluster, "root");
  await page.goto(`${cluster.url}/#/fs?path=${FOLDER}/latest`);
  await press(page, "Make a link");
  await press(page, "Make the link");
  const link = await page.locator("dialog .address code").innerText();
  await press(page, "Done");

  // The reader has a tab of its own, whose network is not slowed down.
  const reader = await page.context().newPage();
  const expectContents = async (contents) => {
    const linked = await reader.request.get(link);
    assert(linked.ok() && contents.equals(await linked.body()), "the link gives other contents");
    await reader.goto("about:blank");
    await reader.goto(`${cluster.url}/#/fs?path=${FOLDER}`);
    const button = reader.getByRole("link", { name: "Download latest" });
    const [download] = await Promise.all([reader.waitForEvent("download"), button.click()]);
    assert(contents.equals(readFileSync(await download.path())), "the download has other contents");
    assert.equal(await reader.getByRole("link", { name: /^Download / }).count(), 1);
  };
  const network = await page.context().newCDPSession(page);
  await network.send("Network.enable");
  const limitUploads = (uploadThroughput) =>
    network.send("Network.emulateNetworkConditions", {
      offline: false,
      latency: 0,
      downloadThroughput: -1,
      uploadThroughput,
    });
  const replace = async () => {
    await chooseFile(page, "Upload", "latest", next);
    await page.getByText("Replace this file?").waitFor();
    await press(page, "Replace");
  };

  await page.goto(`${cluster.url}/#/fs?path=${FOLDER}`);
  await limitUploads(20_000);
  await replace();
  await until("the upload has begun", async () => (await stored()) !== before);
  await expectContents(old);

  page.on("dialog", (question) => question.accept());
  await page.reload();
  await until("the broken upload has left nothing", async () => (await stored()) === before);
  await expectContents(old);

  await limitUploads(-1);
  await replace();
  await page.getByText("Uploaded latest").waitFor();
  await expectContents(next);
}
