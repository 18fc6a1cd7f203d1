// The link from each system to its code.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT, open } from "./harness.js";

export async function everySystemLinksItsSource({ page, lab }) {
  for (const { name } of lab.systems) {
    await open(page, `open ${name}`);
    const code = readFileSync(join(ROOT, await page.locator(".source-link").innerText()), "utf8");
    assert.equal(await (await fetch(`${lab.url}source/${name}.txt`)).text(), code, name);
  }
  const path = await page.locator(".source-link").innerText();
  const [tab] = await Promise.all([page.waitForEvent("popup"), page.locator(".source-link").click()]);
  assert.equal(await tab.locator("pre").textContent(), readFileSync(join(ROOT, path), "utf8"));
  await tab.close();
}
