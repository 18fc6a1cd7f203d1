// The page as a textbook: the papers' names, what clients see, exercises, and a teacher's own file.

import assert from "node:assert/strict";
import { join } from "node:path";
import { Lab, ROOT, newTab, open, press, type } from "./harness.js";

export async function stateAndMessagesHaveThePapersNames({ page }) {
  await open(page, "open raft; fire n1 election; settle; propose n1 共识算法");
  assert.match(
    await page.locator(".inspector").innerText(),
    /currentTerm[^]*votedFor[^]*nextIndex|votedFor[^]*currentTerm/,
  );
  assert.doesNotMatch(await page.locator(".inspector").innerText(), /epoch/);
  assert.equal(
    await page.getByRole("button", { name: /AppendEntries term=1 prevLogIndex=1 prevLogTerm=1/ }).count(),
    4,
  );
  assert.match(await page.locator(".logs").innerText(), /共识…/);

  await open(page, "open zab scenario=zxid; caption 3");
  assert.doesNotMatch(await page.locator(".workbench .column").allInnerTexts().then(String), /candidate|\d@\d/);
  assert.equal(await page.getByRole("button", { name: /^n[12], LOOKING/ }).count(), 2);
}

export async function theDifferencesFromThePaperAreOneClickAway({ page }) {
  await open(page, "open fs scenario=normal");
  await page.getByRole("button", { name: /differences from the paper/ }).click();
  assert.match(await page.locator(".paper:focus").innerText(), /The Google File System[^]*This is not GFS/);
  assert.match(await page.locator(".paper a:not(.source-link)").getAttribute("href"), /^https:.*gfs/);
}

export async function aStaleReadIsRedAndShowsItsValue({ page }) {
  await open(page, "open raft scenario=stale-read without=read_is_confirmed; caption 4");
  assert.equal(await page.locator(".picture .chip.bad").innerText(), "read at n1: old (stale)");
  assert.equal(await page.locator(".guide .badge").innerText(), "Invariant broken: Reads Are Fresh");
}

export async function everyRuleInTheMenuLeadsToARunThatTurnsRed({ page, lab }) {
  await open(page, "open ring");
  assert.deepEqual(await page.getByLabel("Rule to remove").locator("option").allInnerTexts(), [
    "None",
    "lost token is replaced",
  ]);
  await page.getByLabel("Rule to remove").selectOption("lost_token_is_replaced");
  await page.getByRole("link", { name: /^Show a run that fails/ }).click();
  await page.getByText(/^Liveness rule .* is off/).waitFor();

  for (const { name, rules } of lab.systems) {
    for (const { name: rule, scenario } of rules.filter(({ scenario }) => scenario)) {
      await open(page, `open ${name} scenario=${scenario} without=${rule}; caption 999`);
      assert.match(await page.locator(".guide .badge.bad").innerText(), /^(Invariant broken|Goal missed): ./);
    }
  }
}

export async function typedCommandsTakeThePicturesNamesAndHelpListsThem({ page }) {
  await open(page, "open fs");
  await type(page, "crash M");
  assert.match(page.url(), /crash\+n8/);
  await type(page, "help");
  assert.match(await page.locator(".help").innerText(), /crash n1[^]*damage NODE/);
  await type(page, "help crash");
  await page.getByText(/^crash n1, restart n1 +a crash keeps only the disk$/).waitFor();
  await type(page, "systems");
  await page.getByText(/^open raft +Raft/).waitFor();
  await type(page, "crsh n1");
  await page.getByText(/did you mean `crash`/).waitFor();
}

export async function messagesHaveTheWordsOfThePage({ page }) {
  await open(page, "open raft; crash n5");
  for (const [commands, message] of [
    ["crash n5", /^n5 is down/],
    ["open raft timeout_min=5", /^“Shortest timeout \(ms\)” must be from 20/],
    ["open raft timeout_min=1000", /^The shortest timeout must be below the longest/],
  ]) {
    await type(page, commands);
    assert.match(await page.locator(".toasts .bad").last().innerText(), message);
  }
  await open(page, "open mapreduce scenario=lost-output; caption 999");
  assert.equal(await page.locator("[data-node=n1] .note").textContent(), "1 worker");
  await open(page, "open basic-paxos exercise=choose-two-values");
  assert.match(await page.locator(".guide .foot").innerText(), /To do: Two different values are chosen\./);
}

export async function aTeachersExerciseIsSolvedAndItsLinkKeepsThat({ browser }) {
  const lab = await Lab.start(join(ROOT, "lab/server/examples/course.txt"));
  const page = await newTab(browser, lab.url);
  try {
    assert.deepEqual(await page.locator(".course li").allInnerTexts(), [
      "少数派 (the minority)",
      "Exercise: Reach term 3",
    ]);
    await page.locator(".course").getByRole("link", { name: "Exercise: Reach term 3" }).click();
    await page.getByText("Not solved yet").waitFor();
    await page.locator("[data-node=n2] .name").click();
    await press(page, "Crash");
    await page.getByText(/does not allow .crash/i).waitFor();
    await press(page, "Fire election timer");
    await type(page, "settle; fire n3 election; settle");
    await page.reload();
    await page.getByText("Solved", { exact: true }).waitFor();
    assert.deepEqual(page.problems, []);
  } finally {
    await page.context().close();
    lab.stop();
  }
}
