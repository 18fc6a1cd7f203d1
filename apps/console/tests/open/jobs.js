// A job appears in the history with its counters and logs, at a node that need not lead.

import { writeFileSync } from "node:fs";
import { join } from "node:path";

export default async function ({ page, cluster }) {
  const input = join(cluster.dir, "job-input");
  writeFileSync(input, "a line\n");
  const map = "cat; echo reporter:counter:lines,seen,1 >&2; echo from the mapper >&2";
  await cluster.run("job", "run", "--run-on", "cluster", "--map", map, "--input", input);

  await page.goto(`${cluster.url}/#/jobs`);
  await page.getByRole("cell", { name: "node 1" }).waitFor();
  await page.getByRole("link", { name: "Job 1" }).click();
  await page.getByText("lines,seen", { exact: true }).waitFor();
  await page.locator("pre").getByText("from the mapper").waitFor();
}
