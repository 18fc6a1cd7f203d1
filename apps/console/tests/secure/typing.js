// No form stores or drops a part of what was typed, however late the answer comes.

import assert from "node:assert/strict";
import { hold, openAsRoot, press, until } from "../harness.js";

export const expected = [503];

const valueOf = (page) => page.getByRole("textbox", { name: "Value" });

async function tasksArePushedWholeAndInOrder({ page, cluster }) {
  await openAsRoot(page, cluster, "queue?name=typed");
  const release = await hold(page, /push$/);
  await page.getByRole("textbox", { name: "Work" }).focus();
  await page.keyboard.type("resize a.jpg\nresize b.jpg\nres");
  release();
  await page.getByRole("button", { name: "resize a.jpg" }).waitFor();
  await page.keyboard.type("ize c.jpg\n");
  await page.getByText("3 tasks").waitFor();
  assert.deepEqual(await page.locator(".openable").allInnerTexts(), ["resize a.jpg", "resize b.jpg", "resize c.jpg"]);

  await page.route(/push$/, (route) => route.fulfill({ status: 503, body: "no leader" }));
  await page.keyboard.type("refused\nnext");
  await page.locator(".toasts").getByText("refused", { exact: true }).waitFor();
  assert.equal(await page.getByRole("textbox", { name: "Work" }).inputValue(), "next");
}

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
    await press(page, "Save");
    await page.getByText("12 B", { exact: true }).waitFor();
    assert.equal((await cluster.run(service, "get", "typed")).replace(/\n$/, ""), typed);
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

async function loggingOutAsksFirst({ page, cluster }) {
  await cluster.run("kv", "put", "unsaved", "old");
  await openAsRoot(page, cluster, "kv?key=unsaved");
  await valueOf(page).fill("new");
  await press(page, "Log out");
  await page.getByText("Discard your changes?").waitFor();
  await press(page, "Cancel");
  assert.equal(await valueOf(page).inputValue(), "new");
  await press(page, "Log out");
  await press(page, "Discard");
  await page.getByRole("heading", { name: "Log in" }).waitFor();
}

export default [
  tasksArePushedWholeAndInOrder,
  editorsKeepWhatIsTypedDuringASave,
  aSearchKeepsWhatIsTypedAfterIt,
  aDialogTakesNoTextAfterItsRequest,
  escapeAsksFirst,
  loggingOutAsksFirst,
];
