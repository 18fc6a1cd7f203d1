// Apps: their links, their deletion, and the removal of their owner.

import assert from "node:assert/strict";
import { logInAs, openAsRoot, press } from "../harness.js";

async function fillApp(page, name, command) {
  await press(page, "Run an app");
  await page.getByLabel("Name").fill(name);
  await page.locator("[name=command]").fill(command);
  await press(page, "Run");
}

async function aTaskLinksToItsApp({ page, cluster }) {
  await cluster.run("tasks", "run", "--name", "linked", "--wait", "--", "true");
  await openAsRoot(page, cluster, "tasks");
  await page.getByRole("link", { name: "linked.0." }).click();
  await page.getByRole("heading").getByRole("link", { name: "linked", exact: true }).click();
  await page.getByRole("heading", { name: "Definition" }).waitFor();
}

async function anEndedAppIsNotReplaced({ page, cluster }) {
  await cluster.run("tasks", "run", "--name", "kept", "--wait", "--", "true");
  await openAsRoot(page, cluster, "tasks");
  await fillApp(page, "kept", "false");
  await page.getByText("The app kept exists already").waitFor();
}

async function anEndedAppCanBeDeleted({ page, cluster }) {
  await cluster.run("tasks", "run", "--name", "ended", "--wait", "--", "true");
  await openAsRoot(page, cluster, "tasks?app=ended");
  await press(page, "Delete");
  await press(page, "Delete");
  await page.getByText("Live tasks").waitFor();
  await assert.rejects(cluster.run("tasks", "show", "ended"));
}

async function anOwnerIsRemovedWithAChoiceForTheApps({ page, cluster }) {
  // The apps of other users would need accounts on this machine.
  await cluster.run("roles", "grant", "operator", "admin", "tasks");
  for (const [user, choice] of Object.entries({ kim: "keep", lee: "stop" })) {
    await cluster.run("users", "add", user, "--role", "operator");
    await page.goto("about:blank");
    await logInAs(page, cluster, user);
    await page.goto(`${cluster.url}/#/tasks`);
    await fillApp(page, `${user}-app`, "sleep 600");
    await page.getByRole("heading", { name: "Definition" }).waitFor();

    await page.goto("about:blank");
    await openAsRoot(page, cluster, "auth");
    await press(page, `Remove the user ${user}`);
    await press(page, "Remove");
    await page.getByText(`apps that would stop: ${user}-app`).waitFor();
    await page.getByRole("combobox").selectOption(choice);
    await press(page, "Remove");
    await page.getByText(`Removed the user ${user}`).waitFor();
  }
  await page.getByRole("link", { name: "Tasks" }).click();
  await page.getByRole("row", { name: "lee-app Stopped" }).waitFor();
  await page.getByRole("row", { name: "kim-app Running" }).waitFor();
}

export default [
  aTaskLinksToItsApp,
  anEndedAppIsNotReplaced,
  anEndedAppCanBeDeleted,
  anOwnerIsRemovedWithAChoiceForTheApps,
];
