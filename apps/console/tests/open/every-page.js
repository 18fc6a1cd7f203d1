// Every page opens at two widths without scrolling sideways, and shows markup in names as text.
// axe-core finds nothing.

import assert from "node:assert/strict";
import { DESKTOP, PHONE, checkAccessibility } from "../harness.js";

const MARKUP = "<img src=x onerror=alert(1)><b>bold";
const NAME = `${MARKUP}${"-long".repeat(30)}`;

export default async function ({ page, cluster }) {
  await cluster.run("kv", "put", NAME, NAME);
  await cluster.run("store", "put", NAME, NAME);
  await cluster.feed(NAME, "fs", "put", "-", `/${NAME}`);
  await cluster.run("tasks", "run", "--name", "markup", "--wait", "--", "echo", NAME);

  await page.goto(cluster.url);
  await page.getByText("3 of 3").waitFor();
  await page.getByRole("group", { name: "Checks that passed" }).getByText("clocks").waitFor();
  const links = await page.getByRole("navigation").getByRole("link").all();
  const titles = await Promise.all(links.map((link) => link.innerText()));
  for (const title of ["Overview", "Keys", "Store", "Files", "Tasks", "Queue", "Jobs", "Users"])
    assert(titles.includes(title), title);

  const check = async (what) => {
    const overflowing = await page.evaluate(() => {
      const boxes = [document.documentElement, ...document.querySelectorAll(".table, .card, .stats")];
      return boxes.filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.className || box.tagName);
    });
    assert.deepEqual(overflowing, [], `${what} is too wide`);
    assert.equal(await page.locator("main :is(img, b, .empty[role=alert])").count(), 0, what);
    if (page.viewportSize().width === DESKTOP.width) await checkAccessibility(page);
  };
  for (const size of [DESKTOP, PHONE]) {
    await page.setViewportSize(size);
    for (const [index, title] of titles.entries()) {
      await links[index].click();
      await page.getByRole("heading", { name: title, level: 1 }).waitFor();
      await check(`${title} at ${size.width}`);
      const item = { Keys: MARKUP, Store: MARKUP, Files: MARKUP, Tasks: "markup.0." }[title];
      if (!item) continue;
      await page.getByRole("link", { name: item }).first().click();
      await page.locator("textarea, .output").getByText(MARKUP).waitFor();
      await check(`an item of ${title} at ${size.width}`);
    }
    await page.goto(`${cluster.url}/#/node?id=2`);
    await page.getByRole("row", { name: "cache plain" }).waitFor();
    await check(`a node at ${size.width}`);
  }

  for (const [path, title] of [
    ["kv", "Keys"],
    ["store", "Store"],
    ["fs", "Files"],
    ["tasks", "Tasks"],
    ["tasks/", "Tasks"],
  ]) {
    await page.goto(`${cluster.url}/${path}`);
    await page.getByRole("heading", { name: title, level: 1 }).waitFor();
  }
}
