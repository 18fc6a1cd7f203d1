// "New role" changes no existing role.

import assert from "node:assert/strict";
import { openAsRoot, press } from "../harness.js";

export default async function ({ page, cluster }) {
  await openAsRoot(page, cluster, "auth");
  await press(page, "New role");
  // The page does not know this role.
  await cluster.run("roles", "grant", "narrow", "read", "kv", "narrow/");
  await page.locator("[name=role]").fill("narrow");
  await page.locator("[name=service]").fill("*");
  await press(page, "Grant");
  await page.getByText('The role "narrow" exists already').waitFor();
  const { roles } = await (await page.request.post(`${cluster.url}/auth/list`)).json();
  assert.equal(roles.narrow.length, 1);
}
