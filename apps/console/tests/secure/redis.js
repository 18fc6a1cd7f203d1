// Redis's keys can be searched by pattern.

import assert from "node:assert/strict";
import { fillRedis, openAsRoot, search } from "../harness.js";

export default async function ({ page, cluster }) {
  const script = `
    for n = 1, 300 do redis.call('set', 'sess:' .. n, n) end
    redis.call('set', 'plain', 'v')`;
  await fillRedis(cluster, 1, script);
  await openAsRoot(page, cluster, "redis?db=1");
  await search(page, "sess:*");
  await page.getByText("50 keys on this page").waitFor();
  await search(page, "sess:[12]?0");
  await page.getByText("20 keys", { exact: true }).waitFor();
  await search(page, "lai");
  await page.getByText("1 key", { exact: true }).waitFor();
  assert.deepEqual(await page.locator("tbody a").allInnerTexts(), ["plain"]);
  for (const [pattern, summary] of Object.entries({ "sess:?": "9 keys", "2?": "10 keys" })) {
    await page.goto(`${cluster.url}/#/redis?db=1&prefix=sess:&contains=${pattern}`);
    await page.getByText(summary).waitFor();
  }
}
