// Only one request creates a role, and new rights reach an open console.

import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { logInAs } from "../harness.js";

async function oneOfSeveralRequestsCreatesARole({ page, cluster }) {
  await logInAs(page, cluster, "root");
  const create = async (role, prefix) => {
    const data = { grant: [role, [{ kind: "read", service: "kv", prefix }]] };
    return (await page.request.post(`${cluster.url}/auth/change?new_role`, { data })).json();
  };
  const answers = await Promise.all(["a", "b", "c", "d"].map((prefix) => create("raced", prefix)));
  assert.equal(answers.filter((answer) => "Ok" in answer).length, 1, JSON.stringify(answers));
  const { roles } = await (await page.request.post(`${cluster.url}/auth/list`)).json();
  assert.equal(roles.raced.length, 1);
  assert.match((await create("no name", "a")).Err, /a name has/);
}

async function noRoleIsCreatedBeforeEtcdsUsersAreLoaded({ page, cluster }) {
  await logInAs(page, cluster, "root");
  const marker = join(cluster.dir, "synod-data/node1/adopting.json");
  writeFileSync(marker, "");
  const sent = page.request.post(`${cluster.url}/auth/change?new_role`, { data: { grant: ["early", []] } });
  const answer = await (await sent.finally(() => rmSync(marker))).json();
  assert.deepEqual(answer, { Err: "the members are still taking over etcd's data" });
}

async function newRightsReachTheMenu({ page, cluster }) {
  await cluster.run("roles", "grant", "growing", "read", "kv");
  await cluster.run("users", "add", "gil", "--role", "growing");
  await logInAs(page, cluster, "gil");
  await page.goto(cluster.url);
  await page.getByRole("link", { name: "Keys" }).waitFor();
  await cluster.run("roles", "grant", "growing", "read", "fs");
  await page.getByRole("link", { name: "Files" }).waitFor();
}

export default [oneOfSeveralRequestsCreatesARole, noRoleIsCreatedBeforeEtcdsUsersAreLoaded, newRightsReachTheMenu];
