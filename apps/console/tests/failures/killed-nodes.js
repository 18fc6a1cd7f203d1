// A killed node turns red. The overview outlives the majority, and then its own node.

import assert from "node:assert/strict";

/** Requests fail without a status once the serving node is dead. */
export const expected = [0, 503];

export default async function ({ page, cluster }) {
  const kill = (node) => process.kill(cluster.nodes[node - 1].pid, "SIGKILL");
  const down = (node) => page.getByRole("row", { name: `Node ${node}` }).getByText("Down", { exact: true });
  await page.goto(cluster.urls[2]);
  await page.getByText("3 of 3").waitFor();

  kill(1);
  const colour = await down(1).evaluate((badge) => getComputedStyle(badge).color);
  const [red, green, blue] = colour.match(/\d+/g).map(Number);
  assert(red > 2 * green && red > 2 * blue, colour);
  await page.getByText("Node 1 does not answer at").waitFor();
  await page.getByText("Degraded").waitFor();

  kill(2);
  await page.reload();
  await down(2).waitFor();
  await page.getByText("Unavailable").waitFor();

  kill(3);
  await page.getByRole("alert").getByText("Node 3 does not answer.").waitFor();
  await down(3).waitFor();
}
