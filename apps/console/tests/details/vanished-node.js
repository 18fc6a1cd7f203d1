// The overview's advice for a dead node is a command that starts it, from any directory.

import { join } from "node:path";
import { openAsRoot } from "../harness.js";

export const expected = [503];

export default async function ({ page, cluster }) {
  await openAsRoot(page, cluster, "");
  await page.getByText("3 of 3").waitFor();
  process.kill(cluster.nodes[2].pid, "SIGKILL");
  const dir = join(cluster.dir, "synod-data");
  await page.getByText(`synod up --dir ${dir}`, { exact: true }).waitFor();
  await cluster.run("up", "--dir", dir);
  await page.getByText("3 of 3").waitFor();
}
