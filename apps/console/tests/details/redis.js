// Redis's keys can be browsed as folders and filtered by type. No list ends with an empty page.

import assert from "node:assert/strict";
import { checkAccessibility, fillRedis, openAsRoot } from "../harness.js";

export const expected = [413];

const SESSIONS = `
  for n = 1, 300 do redis.call('set', 'sess:' .. n, n) end
  redis.call('rpush', 'sess:old:queue', 'a')
  redis.call('set', 'plain', 'v')`;

async function listed(page, summary) {
  await page.getByText(summary, { exact: true }).waitFor();
  return page.locator("tbody a").allInnerTexts();
}

async function keysAppearAsFoldersAndByType({ page, cluster }) {
  await fillRedis(cluster, 2, SESSIONS);
  await openAsRoot(page, cluster, "redis?db=2");
  assert.deepEqual(await listed(page, "1 folder and 1 key"), ["sess:", "plain"]);
  await page.getByRole("row", { name: "sess: 301 keys" }).waitFor();
  await checkAccessibility(page);
  await page.getByRole("combobox", { name: "Type" }).selectOption("List");
  await page.getByRole("row", { name: "sess: 1 key" }).getByRole("link").click();
  await page.getByRole("link", { name: "old:", exact: true }).click();
  await page.getByRole("row", { name: "queue 1 item List" }).waitFor();
}

async function aPageOfFoldersHasALimit({ page, cluster }) {
  // The long names exceed the size of one reply.
  const script = `
    for n = 1, 50100 do redis.call('set', 'many:' .. n, n) end
    redis.call('select', 4)
    for n = 1, 600 do redis.call('set', 'long:' .. string.rep('x', 20000) .. n, n) end`;
  await fillRedis(cluster, 3, script);
  await openAsRoot(page, cluster, "redis?db=3");
  await page.getByRole("row", { name: "many: at least 50,000 keys" }).waitFor();
  await page.getByRole("link", { name: "Next" }).click();
  await page.getByRole("row", { name: "many: at least 100 keys" }).waitFor();
  await page.goto(`${cluster.url}/#/redis?db=4`);
  await page.getByRole("row", { name: "long: 600 keys" }).waitFor();
}

async function exactlyFiftyItemsHaveNoNextPage({ page, cluster }) {
  const script = `
    for n = 1, 50 do
      redis.call('set', 'fifty:' .. n, n)
      redis.call('rpush', 'list', n)
      redis.call('zadd', 'zset', n, n)
      redis.call('xadd', 'stream', n .. '-1', 'n', n)
    end
    for n = 1, 500 do redis.call('set', 'other:' .. n, n) end`;
  await fillRedis(cluster, 5, script);
  await openAsRoot(page, cluster, "");
  const lists = {
    "key=list": "50 items",
    "key=zset": "50 members",
    "key=stream": "50 entries",
    "prefix=fifty:": "50 keys",
  };
  for (const [query, summary] of Object.entries(lists)) {
    await page.goto(`${cluster.url}/#/redis?db=5&${query}`);
    await page.getByText(summary).waitFor();
    assert.equal(await page.getByRole("link", { name: "Next" }).count(), 0, query);
  }
}

async function exactlyFiftyRowsHaveNoNextPage({ page, cluster }) {
  // In a large keyspace, the store's last pages may have no matching row.
  const entries = Array.from({ length: 50 }, (_, number) => ({ key: `fifty${number}`, values: ["v"] }));
  await page.route(/cursor=0$/, (route) => route.fulfill({ json: { entries, cursor: "1" } }));
  await page.route(/cursor=1$/, (route) => route.fulfill({ json: { entries: [], cursor: null } }));
  await openAsRoot(page, cluster, "store?prefix=fifty");
  await page.getByText("50 rows in hash order").waitFor();
  assert.equal(await page.getByRole("link", { name: "Next" }).count(), 0);
}

export default [
  keysAppearAsFoldersAndByType,
  aPageOfFoldersHasALimit,
  exactlyFiftyItemsHaveNoNextPage,
  exactlyFiftyRowsHaveNoNextPage,
];
