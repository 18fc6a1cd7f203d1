// No form stores or drops a part of what was typed, however late the answer comes.

import assert from "node:assert/strict";
import { hold, openAsRoot, press, until } from "../harness.js";

export const expected = [404];

const valueOf = (page) => page.getByRole("textbox", { name: "Value" });

async function editorsKeepWhatIsTypedDuringASave({ page, cluster }) {
  for (const service of ["kv", "store"]) {
    await cluster.run(service, "put", "typed", "old");
    await openAsRoot(page, cluster, `${service}?key=typed`);
    await page.getByText(`synod ${service} get`).waitFor();
    await valueOf(page).fill("first");
    const release = await hold(page, /typed/);
    await press(page, "Save");
    await valueOf(page).pressSequentially(" second");
    const typed = await valueOf(page).inputValue();
    release();
    await page.getByText("5 B", { exact: true }).waitFor();
    assert.equal(await valueOf(page).inputValue(), typed);
    assert.equal(await page.locator(".toasts code").count(), 0);
    await press(page, "Save");
    await page.getByText("12 B", { exact: true }).waitFor();
    assert.equal((await cluster.run(service, "get", "typed")).replace(/\n$/, ""), typed);
  }
}

async function textTypedDuringASaveSurvivesAnotherChange({ page, cluster }) {
  for (const change of ["kv put raced other", "kv del raced", "store put raced other"]) {
    const [service, ...words] = change.split(" ");
    await cluster.run(service, "put", "raced", "old");
    await page.goto("about:blank");
    await openAsRoot(page, cluster, `${service}?key=raced`);
    await valueOf(page).fill("first\nline");
    // The save passes, and the read after it waits.
    const release = await hold(page, /raced/);
    await page.route(/raced/, (route) => (route.request().method() === "PUT" ? route.continue() : route.fallback()));
    await press(page, "Save");
    await until("the value is saved", async () => (await cluster.run(service, "get", "raced")).includes("first\nline"));
    await valueOf(page).fill("first\nsecond");
    await cluster.run(service, ...words);
    release();
    assert.equal(await page.locator(".toasts code").innerText(), "first\nsecond");
    if (words[0] === "put") assert.equal(await valueOf(page).inputValue(), "other");
  }
}

async function aSearchKeepsWhatIsTypedAfterIt({ page, cluster }) {
  await openAsRoot(page, cluster, "kv");
  await page.getByRole("searchbox").focus();
  const release = await hold(page, /contains=/);
  await page.keyboard.type("abs\nent");
  release();
  await page.getByText("No key here contains “abs”").waitFor();
  assert.equal(await page.getByRole("searchbox").inputValue(), "absent");
  await page.goBack();
  await until("the search is empty", async () => (await page.getByRole("searchbox").inputValue()) === "");
}

async function aDialogTakesNoTextAfterItsRequest({ page, cluster }) {
  await openAsRoot(page, cluster, "kv");
  await press(page, "New key");
  const release = await hold(page, /key=late/);
  await page.keyboard.type("late\nr");
  assert.equal(await page.locator("[name=key]").inputValue(), "late");
  release();
  await page.getByText("synod kv get late").waitFor();
}

async function escapeAsksFirst({ page, cluster }) {
  await openAsRoot(page, cluster, "kv");
  const question = page.getByRole("dialog", { name: "Discard your changes?" });
  await press(page, "New key");
  await page.keyboard.press("Escape");
  await page.locator("dialog").waitFor({ state: "detached" });

  await press(page, "New key");
  await valueOf(page).fill("long text");
  // The second Escape of each pair answers the question.
  for (let pair = 0; pair < 2; pair++) {
    await page.keyboard.press("Escape");
    await question.waitFor();
    await page.keyboard.press("Escape");
    await question.waitFor({ state: "detached" });
  }
  assert.equal(await valueOf(page).inputValue(), "long text");
  await page.keyboard.press("Escape");
  await question.getByRole("button", { name: "Discard" }).click();
  await until("no dialog is left", async () => (await page.locator("dialog").count()) === 0);
}

export default [
  editorsKeepWhatIsTypedDuringASave,
  textTypedDuringASaveSurvivesAnotherChange,
  aSearchKeepsWhatIsTypedAfterIt,
  aDialogTakesNoTextAfterItsRequest,
  escapeAsksFirst,
];
