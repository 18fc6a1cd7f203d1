// A closed node shows a stranger its refusal, and no login form. A node with `insecure` says so.

import assert from "node:assert/strict";
import { Cluster, checkAccessibility } from "../harness.js";

export const expected = [403];

export default async function ({ page, cluster }) {
  await page.goto(cluster.url);
  await page.getByText("3 of 3").waitFor();
  assert.doesNotMatch(await page.locator("body").innerText(), /insecure|open access/i);

  await page.setExtraHTTPHeaders({ "x-forwarded-for": "192.0.2.1" });
  await page.reload();
  await page.getByRole("alert").getByText("the caller is behind a proxy").waitFor();
  assert.equal(await page.getByLabel("Password").count(), 0);

  const open = await Cluster.start({ insecure: true, nodes: 1 });
  try {
    await page.goto(open.url);
    await page.getByRole("banner").getByText("Insecure", { exact: true }).waitFor();
    await page.getByRole("row").getByText("· insecure").waitFor();
    await checkAccessibility(page);
  } finally {
    await page.goto("about:blank");
    await open.stop();
  }
}
