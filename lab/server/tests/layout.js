// Checks that the end of every scenario can be read on a laptop and on a phone.

import assert from "node:assert/strict";
import { DESKTOP, LAPTOP, PHONE, open, type } from "./harness.js";
import { findOverlaps } from "./overlaps.js";

/** Names the parts that are below the bars at the bottom, or that these bars cover. Runs in the browser. */
function findOutOfView(selector) {
  const limit = Math.min(
    ...[".actions", ".transport"].map((bar) => document.querySelector(bar).getBoundingClientRect().top),
  );
  return [...document.querySelectorAll(selector)].flatMap((part) => {
    const { top, bottom } = part.getBoundingClientRect();
    const name = part.textContent.slice(0, 40);
    return top < 0 || bottom > limit
      ? [`"${name}" is out of view, at ${Math.round(bottom)} of ${Math.round(limit)}`]
      : [];
  });
}

/** Selects the first running node, whose actions may need a second row, and names what the bars then cover. */
async function findCoveredBySelection(page) {
  const node = page.locator(".node:not([aria-label*=crashed])").first();
  await node.dispatchEvent("click");
  const found = await page.evaluate(findOutOfView, ".node, .picture > *");
  await node.dispatchEvent("click");
  return found.map((problem) => `with a selected node, ${problem}`);
}

/** Types commands, which costs less than a link that builds a new page. Returns any error. Runs in the browser. */
async function submit(commands) {
  const field = document.querySelector("[name=commands]");
  field.value = commands;
  field.form.requestSubmit();
  while (document.querySelector(".lab[aria-busy]")) await new Promise(requestAnimationFrame);
  return document.querySelector(".toasts").textContent;
}

export async function noTextOverlapsAtTwoWidths({ page, lab }) {
  const ends = [];
  for (const { name: system, scenarios } of lab.systems) {
    for (const { name, rule } of scenarios) {
      ends.push(`open ${system} scenario=${name}; caption 999`);
      if (rule) ends.push(`open ${system} scenario=${name} without=${rule}; caption 999`);
    }
  }
  ends.push("open gfs scenario=namespace-locks; caption 3", "open raft exercise=split-the-vote");
  const problems = [];
  // A transparent page has the same layout, and is not painted.
  await page.evaluate(() => (document.body.style.opacity = "0"));
  for (const size of [PHONE, LAPTOP]) {
    await page.setViewportSize(size);
    await open(page, "");
    problems.push(...(await findOverlaps(page)));
    await open(page, "open raft");
    for (const commands of ends) {
      // A phone scrolls, and a removed rule changes little but the picture's height.
      if (size === PHONE && commands.includes("without=")) continue;
      assert.equal(await page.evaluate(submit, commands), "", commands);
      const found = await findOverlaps(page);
      if (size === LAPTOP) found.push(...(await page.evaluate(findOutOfView, ".guide, .node, .picture > *")));
      if (size === LAPTOP) found.push(...(await findCoveredBySelection(page)));
      problems.push(...found.map((problem) => `${commands} at ${size.width}: ${problem}`));
    }
  }
  await page.evaluate(() => (document.body.style.opacity = ""));
  await page.setViewportSize(DESKTOP);
  assert.deepEqual(problems, []);
}

export async function theVerdictLeadsToTheCheckThatFailed({ page }) {
  await page.setViewportSize(LAPTOP);
  await open(page, "open mapreduce scenario=lost-output without=lost_maps_are_redone; caption 999");
  assert.equal((await page.evaluate(findOutOfView, ".invariants .bad")).length, 1);
  await page.getByRole("button", { name: /^Goal missed/ }).click();
  assert.equal(await page.locator(".invariants .bad:focus").count(), 1);
  assert.deepEqual(await page.evaluate(findOutOfView, ".invariants .bad"), []);
  await page.setViewportSize(DESKTOP);
}

export async function messagesStayAboveThePicture({ page }) {
  await page.setViewportSize(LAPTOP);
  await open(page, "open raft");
  for (const commands of ["crsh n1", "open raft timeout_min=1000"]) await type(page, commands);
  await page.evaluate(() => scrollTo(0, 0));
  const toasts = await page.locator(".toasts").boundingBox();
  const picture = await page.locator(".picture").boundingBox();
  // The next test must find no message.
  await page.locator(".toasts").evaluate((region) => region.replaceChildren());
  assert.ok(toasts.height > 0 && toasts.y + toasts.height <= picture.y, JSON.stringify({ toasts, picture }));
  await page.setViewportSize(DESKTOP);
}

export async function theCheckFindsOverlappingAndCutOffText({ page }) {
  await open(page, "open raft");
  await page.evaluate(() => {
    const [first, second] = document.querySelectorAll(".node");
    second.setAttribute("transform", first.getAttribute("transform"));
    document.querySelector(".invariants p").style.translate = "-50px";
  });
  const problems = (await findOverlaps(page)).join("\n");
  assert.match(problems, /"n1" overlaps "n2"/);
  assert.match(problems, /cut off: "A term/);
}
