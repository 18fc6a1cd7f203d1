// Checks that everyone can use the page: on a small laptop, and with assistive technology.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";
import { DESKTOP, ROOT, open, settled } from "./harness.js";

/** The part of a 1366 × 768 screen that a browser leaves to the page. */
const SMALL_LAPTOP = { width: 1366, height: 657 };
const axe = createRequire(join(ROOT, "apps/console/"))("axe-core");

/** Names the actions, and the nodes, that cannot be clicked without scrolling. Runs in the browser. */
function findHidden() {
  const controls = [...document.querySelectorAll(".actions :is(button, input), .transport button, .node .body")];
  if (!controls.some((control) => control.closest(".actions"))) return ["there is no action"];
  const isHidden = (control) => {
    const { left, top, width, height } = control.getBoundingClientRect();
    const hit = document.elementFromPoint(left + width / 2, top + height / 2);
    return !(control.closest(".node") ? hit?.closest(".stage") : control.contains(hit));
  };
  return controls
    .filter(isHidden)
    .map((control) => control.closest(".node")?.dataset.node ?? (control.ariaLabel || control.textContent));
}

export async function everyActionIsInViewOnASmallLaptop({ page, lab }) {
  await page.setViewportSize(SMALL_LAPTOP);
  const problems = [];
  const check = async (place) => problems.push(...(await page.evaluate(findHidden)).map((name) => `${place}: ${name}`));
  for (const { name, scenarios, exercises } of lab.systems) {
    // A rule's switch and an exercise make the card above the stage highest.
    const { name: scenario } = scenarios.find(({ rule }) => rule) ?? scenarios[0];
    const openings = [
      `; step 12`,
      ` scenario=${scenario}; caption 2`,
      ...exercises.slice(0, 1).map((it) => ` exercise=${it.name}`),
    ];
    for (const commands of openings.map((rest) => `open ${name}${rest}`)) {
      await open(page, commands);
      await check(commands);
      for (const part of [".node >> nth=0", ".node >> nth=-1", ".message >> nth=0", ".wire >> nth=0"]) {
        if ((await page.locator(part).count()) === 0) continue;
        await page.locator(part).dispatchEvent("click");
        await settled(page);
        await check(`${commands}, at ${part}`);
      }
    }
  }
  await page.setViewportSize(DESKTOP);
  assert.deepEqual(problems, []);
}

export async function axeFindsNothing({ page, lab }) {
  const ends = lab.systems.map(({ name, scenarios }) => {
    const { name: scenario, rule } = scenarios.findLast(({ rule }) => rule) ?? scenarios.at(-1);
    return `open ${name} scenario=${scenario}${rule ? ` without=${rule}` : ""}; caption 999`;
  });
  const others = [
    "",
    "open raft scenario=figure-8; caption 4",
    "open raft exercise=lose-a-write",
    "open gfs scenario=namespace-locks; caption 3",
    "open mapreduce scenario=bad-record; caption 999",
  ];
  const problems = [];
  await page.evaluate(axe.source);
  for (const [colorScheme, pages] of Object.entries({ light: [...others, ...ends], dark: others })) {
    await page.emulateMedia({ colorScheme });
    for (const commands of pages) {
      await open(page, commands);
      if (commands) await page.locator(".node").first().dispatchEvent("click");
      // The rule about names and visible labels is off by default.
      const options = { rules: { "label-content-name-mismatch": { enabled: true } }, resultTypes: ["violations"] };
      const { violations } = await page.evaluate((options) => globalThis.axe.run(options), options);
      for (const { id, nodes } of violations) {
        problems.push(
          `${colorScheme} "${commands}": ${id} at ${nodes[0].html.slice(0, 150)}: ${nodes[0].failureSummary}`,
        );
      }
    }
  }
  await page.emulateMedia({ colorScheme: "light" });
  assert.deepEqual(problems, []);
}
