// Takes screenshots at two widths from the working tree's page, and reports text that overlaps or is cut off.
//
//   node scripts/review.js DIR [TARGET]...
//
// A target is SYSTEM, SYSTEM/SCENARIO, SYSTEM/SCENARIO/CAPTION, or commands that start with `open`. A system
// stands for its first scenario, and a scenario for its last caption. Without targets, all systems are shown.

import { join } from "node:path";
import { DESKTOP, Lab, PHONE, launch, newTab, open } from "../tests/harness.js";
import { findOverlaps } from "../tests/overlaps.js";

const [dir, ...named] = process.argv.slice(2);
if (!dir) throw new Error("usage: node scripts/review.js DIR [SYSTEM[/SCENARIO[/CAPTION]]]...");
process.env.LAB_FROM_SOURCE = "1";
const lab = await Lab.start();

function commandsFor(target) {
  if (target === "" || target.startsWith("open ")) return target;
  const [name, chosen, caption = 999] = target.split("/");
  const scenario = chosen ?? lab.systems.find((system) => system.name === name)?.scenarios[0]?.name;
  return scenario ? `open ${name} scenario=${scenario}; caption ${caption}` : `open ${name}; step 30`;
}

const browser = await launch();
try {
  const page = await newTab(browser, lab.url);
  for (const target of named.length > 0 ? named : ["", ...lab.systems.map(({ name }) => name)]) {
    await open(page, commandsFor(target));
    for (const size of [DESKTOP, PHONE]) {
      // A window as high as the page keeps the bar at the bottom from covering anything.
      await page.setViewportSize(size);
      await page.evaluate(() => new Promise(requestAnimationFrame));
      await page.setViewportSize({ ...size, height: await page.evaluate(() => document.body.scrollHeight) });
      const path = join(dir, `${target.replaceAll(/\W+/g, "-").slice(0, 60) || "start"}-${size.width}.png`);
      await page.screenshot({ path });
      const problems = [...page.problems.splice(0), ...(await findOverlaps(page))];
      console.log([path, ...problems].join("\n    "));
      if (problems.length > 0) process.exitCode = 1;
    }
  }
} finally {
  await browser.close();
  lab.stop();
}
