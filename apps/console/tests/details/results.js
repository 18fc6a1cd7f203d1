// A job's page links to its input, and shows its result in one piece.

import assert from "node:assert/strict";
import { openAsRoot } from "../harness.js";

export default async function ({ page, cluster }) {
  await cluster.feed("to be or not to be\n", "fs", "put", "-", "/plays/hamlet.txt");
  const places = ["synod:///plays/hamlet.txt", "--output", "synod:///counted"];
  await cluster.run("job", "count", ...places, "--run-on", "cluster");
  await openAsRoot(page, cluster, "jobs");
  await page.getByRole("cell", { name: "hamlet.txt" }).getByRole("link").click();
  const lines = (await page.getByRole("group", { name: "Contents" }).innerText()).trim().split("\n");
  assert.deepEqual(lines.map((line) => line.replace(/\s/, " ")).sort(), ["be 2", "not 1", "or 1", "to 2"]);
  await page.getByRole("link", { name: "synod:///plays/hamlet.txt" }).click();
  await page.getByText("to be or not to be").waitFor();
}
