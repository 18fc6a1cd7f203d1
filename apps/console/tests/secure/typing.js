// Typed text is neither cut by a late answer nor lost without a question.

import assert from "node:assert/strict";
import { hold, openAsRoot, press } from "../harness.js";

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

export default [tasksArePushedWholeAndInOrder, loggingOutAsksFirst];
