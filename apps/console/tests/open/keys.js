// Keys can be created with the keyboard, edited, paged through and deleted.

import assert from "node:assert/strict";
import { chooseFile, press } from "../harness.js";

export const expected = [412];

export default async function ({ page, cluster }) {
  const stored = async (key) => Buffer.from(await (await fetch(`${cluster.url}/kv?key=${key}`)).arrayBuffer());
  const value = page.getByRole("textbox", { name: "Value" });
  const version = (number) => page.locator(`dt:text-is("Version") + dd:text-is("${number}")`).waitFor();

  await page.goto(`${cluster.url}/#/kv`);
  await page.getByRole("button", { name: "New key" }).press("Enter");
  await page.keyboard.type("shop/a b+ü");
  await page.keyboard.press("Tab");
  await page.keyboard.type("green");
  for (const key of ["Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  await version(1);
  assert.equal(await cluster.run("kv", "get", "shop/a b+ü"), "green\n");
  await value.fill("two\nlines");
  await page.getByRole("link", { name: "Overview" }).click();
  await page.getByText("Discard your changes?").waitFor();
  await press(page, "Cancel");
  await page.waitForURL(/key=shop/);
  await press(page, "Save");
  await version(2);
  assert.equal(String(await stored("shop/a%20b%2B%C3%BC")), "two\nlines");

  await cluster.run("kv", "put", "shop/a b+ü", "theirs");
  await value.fill("mine");
  await press(page, "Save");
  await page.getByText("Someone else changed this key").waitFor();
  assert.equal(await cluster.run("kv", "get", "shop/a b+ü"), "theirs\n");
  assert.equal(await value.inputValue(), "mine");
  await page.getByRole("link", { name: "load the current value" }).click();
  await version(3);
  assert.equal(await value.inputValue(), "theirs");
  await press(page, "Delete");
  await press(page, "Delete");
  await page.getByRole("heading", { name: /^Keys ?\/ ?shop$/ }).waitFor();
  assert.equal((await fetch(`${cluster.url}/kv?key=shop/a%20b%2B%C3%BC`)).status, 404);

  const { lease } = JSON.parse(await cluster.run("kv", "put", "leased", "v", "--ttl", "1h", "--json"));
  await page.goto(`${cluster.url}/#/kv?key=leased`);
  await value.fill("edited");
  await press(page, "Save");
  await version(2);
  await page.getByText(lease).waitFor();

  await cluster.run("kv", "put", "settings", '{"a": 1}');
  await page.goto(`${cluster.url}/#/kv?key=settings`);
  await page.getByText("Valid JSON", { exact: true }).waitFor();
  await value.fill('{"a": 1,}');
  await page.getByText("Not valid JSON:").waitFor();
  await press(page, "Save");
  await page.getByText("no longer valid JSON").waitFor();
  await press(page, "Save anyway");
  await version(2);

  await fetch(`${cluster.url}/kv/raw/%ff`, { method: "PUT", body: new Uint8Array([0xff, 0, 1]) });
  await page.goto(`${cluster.url}/#/kv?prefix=raw/`);
  await page.getByRole("link", { name: "\\xff" }).click();
  await page.getByText("ff 00 01").waitFor();
  const huge = Buffer.alloc(1 << 20, "huge ");
  await chooseFile(page, "Replace from file", "huge", huge);
  await page.getByText("The first 64 KiB of 1 MiB").waitFor();
  assert(huge.equals(await stored("raw/%ff")));

  const puts = Array.from({ length: 120 }, (_, index) => `put many/${100 + index} v`);
  await cluster.feed(`then\n${puts.join("\n")}\n`, "kv", "txn");
  await page.goto(`${cluster.url}/#/kv?prefix=many/`);
  await page.getByText("50 keys on this page").waitFor();
  for (const [link, first] of [
    ["Next", 150],
    ["Next", 200],
    ["Previous", 150],
  ]) {
    await page.getByRole("link", { name: link }).click();
    await page
      .locator("tbody tr:first-child")
      .getByRole("link", { name: String(first) })
      .waitFor();
  }
}
