// Runs the browser tests of some files against one new `synod lab`: node tests/run.js FILE[/TEST]...
//
// Each exported function of a file is a test. A test fails on any error in the browser's console,
// which includes a request to another origin.

import assert from "node:assert/strict";
import { Lab, launch, newTab, open } from "./harness.js";

const lab = await Lab.start();
const browser = await launch();
const page = await newTab(browser, lab.url);
for (const [file, only] of process.argv.slice(2).map((word) => word.split("/"))) {
  for (const [name, test] of Object.entries(await import(`./${file}.js`))) {
    if (only && name !== only) continue;
    try {
      await open(page, "");
      await test({ page, lab, browser });
      assert.deepEqual(page.problems, []);
      console.log(`ok      ${name}`);
    } catch (error) {
      process.exitCode = 1;
      const text = await page.locator("body").innerText();
      console.log(`FAILED  ${name} at ${page.url()}\n${error.stack}\n${page.problems.splice(0).join("\n")}`);
      console.log(`The page said: ${text.replaceAll(/\s+/g, " ").slice(0, 1500)}`);
    }
  }
}
await browser.close();
lab.stop();
