// Runs browser scenarios against one new cluster: node tests/run.js [--secure] FOLDER[/NAME]...
//
// A scenario fails on any error in the browser's console, and on any request to another origin.
// Its default export is a function, or a list of independent ones, each of which gets a tab of its own.
// It names the HTTP failures that it expects by exporting `expected`, a list of statuses.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { Cluster, launch, newPage } from "./harness.js";

const words = process.argv.slice(2);
const secure = words.includes("--secure");
const scenarios = words
  .filter((word) => word !== "--secure")
  .flatMap((word) =>
    word.includes("/")
      ? `${word}.js`
      : readdirSync(join(import.meta.dirname, word))
          .sort()
          .map((file) => `${word}/${file}`),
  );

function watchForProblems(page, expected) {
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => {
    const status = /^Failed to load resource: (?:.*status of (\d+))?/.exec(message.text());
    const isExpected = status && expected.includes(Number(status[1] ?? 0));
    if (message.type() === "error" && !isExpected) problems.push(`${message.text()} at ${message.location().url}`);
  });
  page.on("request", (request) => {
    const [from, to] = [request.frame().url(), request.url()].map((url) => new URL(url || "about:blank").origin);
    if (!request.isNavigationRequest() && from !== to) problems.push(`a request went to ${request.url()}`);
  });
  return problems;
}

const cluster = await Cluster.start({ secure });
const browser = await launch();
for (const scenario of scenarios) {
  const { default: runs, expected = [] } = await import(`./${scenario}`);
  if (!Array.isArray(runs)) await attempt(scenario, runs, expected);
  else for (const run of runs) await attempt(`${scenario}: ${run.name}`, run, expected);
}
await browser.close();
await cluster.stop();

async function attempt(scenario, run, expected) {
  const page = await newPage(browser);
  const problems = watchForProblems(page, expected);
  try {
    await run({ page, cluster });
    assert.deepEqual(problems, []);
    console.log(`ok      ${scenario}`);
  } catch (error) {
    process.exitCode = 1;
    console.log(
      `FAILED  ${scenario}\n${error.stack}\n${problems.join("\n")}\nThe page said:\n${await page.locator("body").innerText()}`,
    );
  }
  await page.context().close();
}
