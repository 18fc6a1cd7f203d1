// Changes runs as a user does, with mouse and keyboard.

import assert from "node:assert/strict";
import { fromFragment } from "../web/address.js";
import { moment, newTab, open, press, settled, type } from "./harness.js";

const ELECTED = "open raft; fire n1 election; settle";

async function act(page, button) {
  await press(page, button);
  await settled(page);
}

function clickNode(page, name) {
  return page.locator(`[data-node=${name}] .name`).click();
}

function roles(page) {
  return page.locator(".node .role").allTextContents();
}

export async function aClickedMessageIsDroppedAndComesBackWithAStepBack({ page }) {
  await open(page, "open raft; fire n1 election");
  const before = await moment(page);
  const message = page.getByRole("button", { name: /^n1 to n3/ });
  await message.click();
  await act(page, "Drop");
  assert.equal(await message.count(), 0);
  assert.equal(await page.locator(".message").count(), 3);
  assert.equal(await page.locator(".diagram .mark.lost").count(), 1);
  await act(page, "Step back");
  assert.equal(await message.count(), 1);
  assert.deepEqual(await moment(page), before);
}

export async function aMessageIsDuplicatedDelayedAndDelivered({ page }) {
  await open(page, "open raft; fire n1 election");
  await page.getByRole("button", { name: /^n1 to n2/ }).click();
  await act(page, "Duplicate");
  assert.equal(await page.getByRole("button", { name: /^n1 to n2/ }).count(), 2);
  await page.getByRole("button", { name: /^Delay/ }).click();
  await page.locator(".message.delayed").waitFor();
  await act(page, "Deliver");
  assert.equal(await page.getByRole("button", { name: /^n2 to n1/ }).count(), 1);
}

export async function theMajorityOfAPartitionElectsAnotherLeader({ page }) {
  await open(page, ELECTED);
  await press(page, "Partition…");
  await clickNode(page, "n1");
  await clickNode(page, "n2");
  await act(page, "Split the network");
  assert.equal(await page.locator(".wire.cut").count(), 6);
  await page.getByLabel("Speed").selectOption("64");
  await press(page, "Play");
  await page.getByRole("button", { name: /^n[345], leader/ }).waitFor();
  await act(page, "Pause");
  await act(page, "Heal");
  assert.equal(await page.locator(".wire.cut").count(), 0);
}

export async function aClickCutsALinkAndAnotherMendsIt({ page }) {
  await open(page, "open raft");
  for (const [verb, cut] of Object.entries({ Cut: 1, Reconnect: 0 })) {
    await page.getByRole("button", { name: `${verb} the link between n1 and n2` }).click();
    await settled(page);
    assert.equal(await page.locator(".wire.cut").count(), cut);
  }
}

export async function aSharedLinkOpensAtTheSameState({ page, lab, browser }) {
  await open(page, ELECTED);
  await clickNode(page, "n1");
  await page.getByLabel(/: value$/).fill("<b>+%");
  await page.keyboard.press("Enter");
  await clickNode(page, "n4");
  await act(page, "Crash");
  await page.getByLabel("Speed").selectOption("16");
  await press(page, "Play");
  await page.getByText("at n1: committed").waitFor();
  await act(page, "Pause");
  await act(page, "Step back");
  const other = await newTab(browser, lab.url);
  await other.goto(page.url());
  await other.reload();
  assert.deepEqual(await moment(other), await moment(page));
  for (const part of [".picture", ".clock", ".story"]) {
    assert.equal(await other.locator(part).innerText(), await page.locator(part).innerText());
  }
  assert.match(await other.locator(".logs").innerText(), /<b>\+%/);
  await other.context().close();
}

/** Plays Raft, and crashes n4 without a pause. */
async function crashDuringPlay(page) {
  await open(page, ELECTED);
  await press(page, "Play");
  await clickNode(page, "n4");
  await press(page, "Crash");
  await page.getByRole("button", { name: /^n4, crashed/ }).waitFor();
}

export async function aLinkThatIsCopiedDuringPlayHasTheMomentOnTheScreen({ page }) {
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await crashDuringPlay(page);
  await press(page, "Copy link");
  await page.getByText("Copied the link").waitFor();
  const shown = await moment(page);
  const link = await page.evaluate(() => navigator.clipboard.readText());
  await open(page, "");
  await page.goto(link);
  await page.locator(".stage").waitFor();
  assert.deepEqual(await moment(page), shown);
}

export async function theAddressAndAReloadFollowPlay({ page }) {
  await crashDuringPlay(page);
  await page.waitForURL(/crash\+n4/, { waitUntil: "commit" });
  await page.getByLabel("Speed").selectOption("16");
  await page.evaluate(() => {
    const remember = () => sessionStorage.setItem("shown", JSON.stringify(document.querySelector(".lab").dataset));
    addEventListener("pagehide", remember);
  });
  await page.reload();
  assert.deepEqual(await moment(page), JSON.parse(await page.evaluate(() => sessionStorage.getItem("shown"))));
}

export async function aDoubleClickActsOnce({ page }) {
  await open(page, "open raft");
  // A user's second click comes after the page has answered the first.
  const clickTwice = async (control) => {
    await control.click();
    await settled(page);
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    await settled(page);
  };
  await clickTwice(page.getByRole("button", { name: "Cut the link between n1 and n2" }));
  await clickTwice(page.locator("[data-node=n1] .name"));
  await clickTwice(page.getByRole("button", { name: "Freeze" }));
  await clickTwice(page.getByRole("button", { name: "Crash", exact: true }));
  assert.equal(fromFragment(new URL(page.url()).hash), "open raft; cut n1->n2; cut n2->n1; pause n1; crash n1");
}

export async function aRefusedSettingLeavesItsFieldAtTheValueOfTheRun({ page }) {
  await open(page, "open raft");
  const [shortest, longest] = ["Shortest", "Longest"].map((word) => page.getByLabel(`${word} timeout`));
  for (const [field, value] of [
    [shortest, "1000"],
    [longest, "2000"],
  ]) {
    await field.fill(value);
    await field.press("Enter");
    await settled(page);
  }
  assert.deepEqual([await shortest.inputValue(), await longest.inputValue()], ["300", "2000"]);
  assert.match(page.url(), /timeout_max=2000\+timeout_min=300/);
}

export async function aCrashStaysInTheStoryWhileHeartbeatsPass({ page }) {
  await open(page, "open raft");
  await type(page, "run 1s; crash n1; run 2s");
  assert.match(await page.locator(".story").innerText(), /n1 crashed/);
}

export async function theKeyNWorksInBothCases({ page, lab }) {
  await open(page, "open raft");
  await page.keyboard.press("n");
  await page.keyboard.press("Shift+N");
  assert.equal((await moment(page)).hash, (await lab.ask("open raft; next; next")).hash);
}

export async function aBadLinkIsExplained({ page }) {
  await assert.rejects(open(page, "open nonsense"), /could not be opened.*no system "nonsense"/);
}

export async function theScrubberMovesThroughTheRun({ page, lab }) {
  await open(page, ELECTED);
  await page.getByLabel("Timeline").fill("3");
  assert.equal((await moment(page)).hash, (await lab.ask(`${ELECTED}; goto 3`)).hash);
}

export async function theKeyboardCrashesANodeAndTheInspectorMarksTheChange({ page }) {
  await open(page, ELECTED);
  await page.locator("[data-node=n1]").focus();
  await page.keyboard.press("Enter");
  await page.keyboard.press("Enter");
  await settled(page);
  assert.equal((await roles(page))[0], "crashed");
  assert.match(await page.locator(".inspector dd:has(mark)").allInnerTexts().then(String), /down was leader/);
  await page.keyboard.press("ArrowLeft");
  await settled(page);
  assert.equal((await roles(page))[0], "leader");
}

export async function aScenarioIsLeftAndResumed({ page }) {
  await open(page, "open raft scenario=figure-8; caption 3");
  const before = await moment(page);
  await act(page, "Play on by hand");
  await clickNode(page, "n3");
  await act(page, "Crash");
  assert.equal((await roles(page))[2], "crashed");
  await act(page, "Return to the scenario");
  assert.deepEqual(await moment(page), before);
}

export async function withMotionNextReachesTheSameCaptions({ page, lab }) {
  await page.emulateMedia({ reducedMotion: "no-preference" });
  await open(page, "open raft scenario=figure-8");
  await page.getByLabel("Speed").selectOption("4");
  // The second press interrupts the animation of the first.
  await page.getByRole("button", { name: "Next", exact: true }).dblclick();
  const shown = await moment(page);
  await page.emulateMedia({ reducedMotion: "reduce" });
  assert.equal(shown.hash, (await lab.ask("open raft scenario=figure-8; caption 3")).hash);
}

export async function theTipCausesASplitVote({ page }) {
  for (const start of ["open raft", `${ELECTED}; crash n1`]) {
    await open(page, start);
    for (const name of ["n2", "n3", "n4", "n5"]) {
      await clickNode(page, name);
      await act(page, "Fire election timer");
    }
    await page.getByLabel("Speed").selectOption("4");
    await press(page, "Play");
    // The next election ends the notice, so every painted frame is checked.
    await page.waitForFunction(() => document.querySelector(".picture .notice")?.textContent.startsWith("Split vote"));
  }
}
