// The overview shows the services and the log that use each node's resources, at both widths.

import assert from "node:assert/strict";
import { DESKTOP, PHONE, checkAccessibility } from "../harness.js";

export default async function ({ page, cluster }) {
  await page.goto(cluster.url);
  const row = page.locator(".usage tbody tr").first();
  await row.getByText(/^log [\d.]+ \w+$/).waitFor();
  await row.locator(".meter", { hasText: " of " }).first().waitFor();
  await checkAccessibility(page);

  for (const size of [DESKTOP, PHONE]) {
    await page.setViewportSize(size);
    const excess = await page.evaluate(() => {
      const table = document.querySelector(".usage .table");
      return table.scrollWidth - table.clientWidth;
    });
    assert.equal(excess, 0, `the table is too wide at ${size.width}`);
  }
}
