// The end of a login leaves nothing in any tab.

import assert from "node:assert/strict";
import { chooseFile, openAsRoot, press, until } from "../harness.js";

export const expected = [0, 401];

const loginForm = (page) => page.getByRole("heading", { name: "Log in" });

/** Starts an upload that cannot finish. Returns a function that tells whether the browser has given it up. */
async function startUpload(page, cluster) {
  await openAsRoot(page, cluster, "fs");
  let hasFailed = false;
  page.on("requestfailed", (request) => (hasFailed ||= request.url().includes("overwrite=")));
  await page.route(/overwrite=/, () => {});
  const sent = page.waitForRequest(/overwrite=/);
  await chooseFile(page, "Upload", "classified.txt", Buffer.from("text"));
  await sent;
  return () => hasFailed;
}

async function loggingOutCancelsUploads({ page, cluster }) {
  const isCancelled = await startUpload(page, cluster);
  await press(page, "Log out");
  await page.getByText("cancel 1 upload?").waitFor();
  await press(page, "Log out");
  await loginForm(page).waitFor();
  await until("the upload is cancelled", isCancelled);
}

async function anEndedLoginCancelsUploads({ page, cluster }) {
  const isCancelled = await startUpload(page, cluster);
  await page.request.delete(`${cluster.url}/console/session`);
  await loginForm(page).waitFor();
  await until("the upload is cancelled", isCancelled);
  assert.equal(new URL(page.url()).hash, "#/");
}

async function aHiddenTabIsLoggedOutToo({ page, cluster }) {
  await openAsRoot(page, cluster, "kv");
  const other = await page.context().newPage();
  await other.addInitScript(() => Object.defineProperty(document, "hidden", { value: true }));
  await other.goto(`${cluster.url}/#/auth`);
  await other.getByText("May do everything").waitFor();
  await press(page, "Log out");
  await loginForm(other).waitFor();
}

export default [loggingOutCancelsUploads, anEndedLoginCancelsUploads, aHiddenTabIsLoggedOutToo];
