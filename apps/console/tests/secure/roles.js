// "New role" changes no existing role, and new rights reach an open console.

import assert from "node:assert/strict";
import { logInAs, openAsRoot, press } from "../harness.js";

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

async function aTakenNameIsRefused({ page, cluster }) {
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

async function newRightsReachTheMenu({ page, cluster }) {
  await cluster.run("roles", "grant", "growing", "read", "kv");
  await cluster.run("users", "add", "gil", "--role", "growing");
  await logInAs(page, cluster, "gil");
  await page.goto(cluster.url);
  await page.getByRole("link", { name: "Keys" }).waitFor();
  await cluster.run("roles", "grant", "growing", "read", "fs");
  await page.getByRole("link", { name: "Files" }).waitFor();
}

export default [oneOfSeveralRequestsCreatesARole, aTakenNameIsRefused, newRightsReachTheMenu];
