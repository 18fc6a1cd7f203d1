// Makes the lab's pictures in docs/images: node scripts/screenshots.js
//
// The manual says which: a page shows `lab-SYSTEM.webp`, followed by the comment "SCENARIO, sentence N".

import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Lab, ROOT, launch, newTab, open } from "../tests/harness.js";

const DOCS = join(ROOT, "docs");
const PICTURE = /\/images\/(lab-([\w-]+?)(-page)?\.webp)\) <!-- ([\w-]+), sentence (\d+)(?:, without (\w+))? -->/g;
const WIDTH = 1100;
const QUALITY = 70;

const pages = readdirSync(DOCS, { recursive: true }).filter((name) => name.endsWith(".md"));
const pictures = pages.flatMap((name) => [...readFileSync(join(DOCS, name), "utf8").matchAll(PICTURE)]);

/** Hides the controls, and returns the area of the caption, the stage and the system's picture. Runs in the browser. */
function crop() {
  const controls = ".transport, .actions, .guide .buttons, .guide .foot, .column > :not(:first-child)";
  for (const element of document.querySelectorAll(controls)) element.hidden = true;
  for (const element of document.querySelectorAll(".column > :first-child")) element.style.flex = "1";
  document.querySelector(".workbench").style.flex = "none";
  const { x, y, width, height } = document.querySelector(".workbench").getBoundingClientRect();
  return { x, y, width, height };
}

const lab = await Lab.start();
const browser = await launch();
try {
  const page = await newTab(browser, lab.url, { viewport: { width: WIDTH, height: 1160 } });
  const devtools = await page.context().newCDPSession(page);
  for (const [, file, system, isWhole, scenario, caption, rule] of pictures) {
    await open(page, `open ${system} scenario=${scenario}${rule ? ` without=${rule}` : ""}; caption ${caption}`);
    const clip = isWhole ? undefined : { ...(await page.evaluate(crop)), scale: 1 };
    // Playwright's own screenshots cannot be WebP, which is a third of the size of PNG.
    const { data } = await devtools.send("Page.captureScreenshot", { format: "webp", quality: QUALITY, clip });
    writeFileSync(join(DOCS, "images", file), data, "base64");
    console.log(file);
  }
} finally {
  await browser.close();
  lab.stop();
}
