// Plays every guided scenario, with and without its rule.

import assert from "node:assert/strict";
import { DESKTOP, PHONE, moment, open, settled } from "./harness.js";
import { findOverlaps } from "./overlaps.js";

/** Presses Next until it is disabled, and returns the captions. Runs in the browser, which saves round trips. */
async function readToEnd() {
  const captions = [];
  for (;;) {
    while (document.querySelector(".lab[aria-busy]")) await new Promise(requestAnimationFrame);
    captions.push(document.querySelector(".caption p").textContent);
    const next = document.querySelector(".guide .button.primary");
    if (next.ariaDisabled || captions.length > 200) return captions;
    next.click();
  }
}

async function playToEnd(page, lab, opening) {
  const captions = await page.evaluate(readToEnd);
  const end = await lab.ask(`${opening}; caption 999`);
  assert.deepEqual(
    captions,
    end.scenario.captions.map(({ text }) => text),
  );
  assert.deepEqual(await moment(page), { step: String(end.step), hash: end.hash });
  const failures = [
    ...end.invariants.filter(({ broken }) => broken),
    ...end.goals.filter(({ state }) => state === "missed"),
  ];
  assert.equal(await page.locator(".invariants .bad").count(), failures.length);
  assert.equal(await page.locator(".toasts .bad").count(), 0);
}

export async function everyScenarioPlaysToItsEnd({ page, lab }) {
  // Painting is most of the cost, and a low window paints little.
  await page.setViewportSize({ ...DESKTOP, height: 100 });
  const listed = await page.locator(".systems li a").count();
  assert.equal(listed, lab.systems.flatMap(({ scenarios, exercises }) => [...scenarios, ...exercises]).length);
  for (const system of lab.systems) {
    assert.ok(system.scenarios.length >= 2, `${system.name} needs a normal run and a failure`);
    for (const { name, rule } of system.scenarios) {
      const opening = `open ${system.name} scenario=${name}`;
      await open(page, opening);
      await playToEnd(page, lab, opening);
      if (!rule) continue;
      await page.locator("[role=switch][aria-checked=true]").dispatchEvent("click");
      await playToEnd(page, lab, `${opening} without=${rule}`);
      assert.equal(await page.locator(".guide .badge.bad").count(), 1, `${opening}: the switch turns nothing red`);
    }
  }
  await page.setViewportSize(DESKTOP);
}

export async function anInvariantTurnsRedAtTheStepThatBreaksIt({ page }) {
  await open(page, "open raft scenario=figure-8 without=own_term_commit; caption 999");
  const links = await page.getByText(/^Broken at step/).allInnerTexts();
  const first = Math.min(...links.map((text) => Number(/\d+/.exec(text)[0])));
  await page.getByText(`Broken at step ${first}.`).first().click();
  assert.equal((await moment(page)).step, String(first));
  assert.ok(await page.getByText(/^Invariant broken: /).isVisible());
  await page.keyboard.press("Shift+ArrowLeft");
  await settled(page);
  assert.equal(await page.locator(".invariants .bad").count(), 0);
}

export async function everyPictureDrawsTheLargestClusterAndCrashedNodes({ page, lab }) {
  await page.setViewportSize(PHONE);
  const problems = [];
  for (const { name, settings } of lab.systems) {
    const largest = settings.find((setting) => setting.name === "nodes");
    const opening = `open ${name} ${largest ? `nodes=${largest.max}` : ""}; step 40`;
    const running = (await lab.ask(opening)).nodes.filter(({ up }) => up);
    const crashes = running.map((node) => `; crash ${node.name}`).join("");
    for (const commands of [opening, opening + crashes]) {
      await open(page, commands);
      problems.push(...(await findOverlaps(page)).map((problem) => `${opening}: ${problem}`));
    }
  }
  await page.setViewportSize(DESKTOP);
  assert.deepEqual(problems, []);
}
