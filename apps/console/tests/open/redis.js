// Redis's keys can be paged through and searched, and each type shows its value.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { checkAccessibility, press, search } from "../harness.js";

export const expected = [413];

const SCRIPT = `
  for n = 1, 20000 do redis.call('set', 'bulk:' .. n, n) end
  for n = 1, 60 do redis.call('rpush', 'app:list', 'item' .. n) end
  redis.call('set', 'app:text', '<b>bold</b>', 'ex', 9000)
  redis.call('set', 'app:\\255*', '\\0\\1\\2')
  redis.call('set', 'app:large', string.rep('x', 3000000))
  redis.call('rpush', 'app:heavy', string.rep('x', 3000000), 'light')
  redis.call('hset', 'app:hash', 'colour', string.rep('green ', 99) .. 'end')
  redis.call('sadd', 'app:set', 'member')
  redis.call('zadd', 'app:zset', 1.5, 'ranked')
  redis.call('xadd', 'app:stream', '7-1', 'event', 'paid')
  redis.call('select', 3)
  redis.call('set', 'third', 'v')`;

export default async function ({ page, cluster }) {
  const { hostname, port } = new URL(`redis://${cluster.nodes[0].redis.client}`);
  const socket = connect(Number(port), hostname);
  socket.write(`*3\r\n$4\r\nEVAL\r\n$${SCRIPT.length}\r\n${SCRIPT}\r\n$1\r\n0\r\n`);
  assert.equal(String(await once(socket, "data")), "$-1\r\n");
  socket.destroy();
  const names = () => page.locator("tbody a").allInnerTexts();
  const row = (name) => page.getByRole("row", { name }).waitFor();
  const open = (query) => page.goto(`${cluster.url}/#/redis?${query}`);

  await open("prefix=bulk:&contains=199");
  await page.getByText("50 keys on this page").waitFor();
  const found = await names();
  for (const summary of ["50 keys on this page", "40 keys on this page"]) {
    await page.getByRole("link", { name: "Next" }).click();
    await page.getByRole("link", { name: found.at(-1), exact: true }).waitFor({ state: "detached" });
    await page.getByText(summary).waitFor();
    found.push(...(await names()));
  }
  assert.equal(new Set(found).size, 140);

  await open("");
  await page.getByRole("searchbox", { name: "Search all keys" }).waitFor();
  await row(/^bulk: 20,000 keys/);
  await search(page, "app:");
  await row("app:text <b>bold</b> String 11 B in 2 h");
  await row("app:list 60 items List");
  await checkAccessibility(page);
  await search(page, "*\\*");
  await page.getByText("1 key", { exact: true }).waitFor();
  await page.getByRole("link", { name: "app:\\xff*" }).click();
  await page.getByText("000000 00 01 02").waitFor();

  await open("key=app:large");
  await page.getByText("The first 64 KiB of 2.9 MiB").waitFor();
  for (const [key, text] of Object.entries({ set: "member", zset: "0 ranked 1.5", stream: "7-1 event paid" })) {
    await open(`key=app:${key}`);
    await page.locator("tbody").getByRole("row", { name: text }).waitFor();
  }
  await open("key=app:list");
  await page.getByRole("link", { name: "Next" }).click();
  await row("59 item60");
  await open("key=app:heavy");
  await row("0 Above 2 MiB");
  await page.getByRole("link", { name: "Next" }).click();
  await row("1 light");
  await open("key=app:hash");
  await page.getByRole("button", { name: "green green" }).click();
  await page.getByRole("dialog").getByText("green end").waitFor();
  await press(page, "Done");

  await page.getByRole("heading").getByRole("link", { name: "Redis" }).click();
  await page.getByRole("combobox", { name: "Database" }).selectOption("3");
  await page.getByRole("link", { name: "third" }).click();
  await page.getByRole("group", { name: "Contents" }).getByText("v").waitFor();
  const write = await page.request.post(`${cluster.url}/redis/read`, { data: [["FLUSHALL"]] });
  assert.equal(write.status(), 400);
}
