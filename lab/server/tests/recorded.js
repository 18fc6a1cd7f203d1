// A failure of a student's program, from `synod lab test` to the step of its violation. It needs Python.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { ROOT, newTab } from "./harness.js";

const SMALL_LAPTOP = { viewport: { width: 1366, height: 657 } };
const PROGRAM = resolve(process.env.SYNOD_PROGRAM ?? join(ROOT, "target/release/synod"));

/** Finds a mistake in the course's Raft, and calls `use` with the address that `synod lab view` prints. */
async function withFailure(nodes, mistake, use) {
  const cwd = mkdtempSync(join(tmpdir(), "synod-lab-"));
  const test = `lab test lin-kv --node-count ${nodes} --nemesis partition,loss,delay,kill --seeds 1000`;
  const check = [...test.split(" "), "--bin", join(ROOT, "course/mistakes.py"), "--", mistake];
  let server;
  try {
    const { status, stdout, stderr } = spawnSync(PROGRAM, check, { cwd, encoding: "utf8" });
    assert.equal(status, 9, stdout + stderr);
    const view = /(lab view .*)/.exec(stdout)[1].split(" ");
    server = spawn(PROGRAM, [...view, "--no-open", "--port", "0"], { cwd, stdio: ["ignore", "pipe", "inherit"] });
    for await (const url of createInterface({ input: server.stdout })) return await use(url);
    assert.fail("`synod lab view` printed no address");
  } finally {
    server?.kill();
    rmSync(cwd, { recursive: true });
  }
}

async function assertInWindow(page, selector) {
  const boxes = await page
    .locator(selector)
    .evaluateAll((all) => all.map((each) => each.getBoundingClientRect().toJSON()));
  assert.ok(boxes.length > 0, `the page has no ${selector}`);
  for (const { top, right, bottom } of boxes) {
    assert.ok(top >= 0 && right <= 1366 && bottom <= 657, `${selector} ends at ${right}, ${bottom}`);
  }
}

export async function aFailureOfAStudentsRaftIsSteppedToItsViolation({ browser }) {
  await withFailure(3, "vote-not-saved", async (url) => {
    const page = await newTab(browser, url, SMALL_LAPTOP);
    const text = (selector) => page.locator(selector).innerText();
    const step = async () => Number(await page.locator(".lab").getAttribute("data-step"));
    const leaders = () => page.locator(".states td", { hasText: /^leader$/ }).count();
    assert.match(await text(".verdict"), /Failed: two leaders in one term/);
    assert.equal(await page.locator(".proof li").count(), 2);

    const story = [];
    while ((await page.locator(".verdict.reached").count()) === 0) {
      assert.ok((await leaders()) < 2 && story.length < 100, story.join("\n"));
      await page.getByRole("button", { name: "Step", exact: true }).click();
      story.push(await text(".current-step h2"));
    }
    assert.match(story.join("\n"), /(n\d) crashes[^]*\1 starts/);
    // In the shortest run, the first leader may have crashed by now.
    const leadersAtViolation = await leaders();
    assert.match(await text(".node-logs"), /leading term (\d+)[^]*leading term \1/);
    assert.ok((await page.locator(".diagram .flight.receive").count()) >= 4);
    for (const part of [".transport button", ".verdict button", ".diagram .violation", ".states", ".node-logs"]) {
      await assertInWindow(page, part);
    }

    const violation = await step();
    await page.keyboard.press("ArrowLeft");
    assert.equal(await leaders(), leadersAtViolation - 1);
    await page.reload();
    await page.getByRole("button", { name: "Go to the failure" }).waitFor();
    assert.equal(await step(), violation - 1);
    await page.locator(".diagram .step").first().click();
    assert.equal(await step(), 1);
    await page.getByRole("button", { name: "Go to the failure" }).click();
    assert.equal(await step(), violation);
    assert.deepEqual(page.problems, []);
    await page.close();
  });
}

export async function theEvidenceOfFiveNodesNeedsNoScrollingOnALaptop({ browser }) {
  await withFailure(5, "vote-not-saved", async (url) => {
    // A screen of 1366 x 768, with and without the browser's own bars.
    for (const height of [657, 768]) {
      const page = await newTab(browser, url, { viewport: { width: 1366, height } });
      await page.getByRole("button", { name: "Go to the failure" }).click();
      assert.equal(await page.locator(".states tbody tr").count(), 5);

      // An element may be inside the window and still be cut off by a card that scrolls.
      const parts = ".proof li, .diagram svg, .states tr, .node-logs h3, .node-logs li:last-child";
      const cutOff = await page.locator(parts).evaluateAll((all) => {
        const isWhole = (entry) => entry.intersectionRatio > 0.98;
        return new Promise((done) => {
          const report = (entries) =>
            done(entries.filter((each) => !isWhole(each)).map((each) => each.target.textContent));
          const observer = new IntersectionObserver(report);
          for (const element of all) observer.observe(element);
        });
      });
      assert.deepEqual(cutOff, [], `at a height of ${height}`);
      await page.close();
    }
  });
}
