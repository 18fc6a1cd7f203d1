// Starts `synod lab` and drives its page, for the tests and the scripts.
//
// The browser and its packages are those of the console's tests. SYNOD_PROGRAM names the binary.
// With LAB_FROM_SOURCE=1 the browser gets the page from the working tree, so that a change needs no build.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { ROOT, newPage } from "../../../apps/console/tests/harness.js";
import { toFragment } from "../web/address.js";

export { DESKTOP, PHONE, ROOT, launch, press } from "../../../apps/console/tests/harness.js";

/** The smallest window in which every scenario shows its whole picture. */
export const LAPTOP = { width: 1280, height: 720 };

/** A running `synod lab`. */
export class Lab {
  /** `words` are further arguments, such as the file of a course. */
  static async start(...words) {
    const lab = new Lab();
    const program = resolve(process.env.SYNOD_PROGRAM ?? join(ROOT, "target/release/synod"));
    lab.process = spawn(program, ["lab", ...words, "--no-open", "--port", "0"], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    process.once("exit", () => lab.stop());
    for await (const line of createInterface({ input: lab.process.stdout })) {
      lab.url = /http:\/\/[\d.:]+/.exec(line)?.[0].concat("/");
      if (lab.url) break;
    }
    if (!lab.url) throw new Error(`\`synod lab\` has ended with ${await once(lab.process, "close")}`);
    lab.systems = (await lab.ask("systems")).systems;
    return lab;
  }

  /** The server's answer to commands, without a browser. */
  async ask(commands) {
    const response = await fetch(`${this.url}api/lab?session=harness`, { method: "POST", body: commands });
    return response.json();
  }

  stop() {
    this.process.kill();
  }
}

/** Opens a tab. `page.problems` collects its errors. */
export async function newTab(browser, url, options) {
  const page = await newPage(browser, options);
  if (process.env.LAB_FROM_SOURCE) {
    await page.route(/\.(js|css|svg)$|\/$/, (route) => {
      const name = new URL(route.request().url()).pathname.replace(/\/$/, "/index.html");
      return route.fulfill({ path: join(ROOT, "lab/server/web", name) });
    });
  }
  page.problems = [];
  page.on("pageerror", (error) => page.problems.push(error.stack));
  page.on("console", (message) => message.type() === "error" && page.problems.push(message.text()));
  await page.goto(url);
  await settled(page);
  return page;
}

/** Waits until the page shows the result of all commands. */
export async function settled(page) {
  await page.waitForFunction(() => document.querySelector(".lab:not([aria-busy])"), null, { polling: 10 });
}

/** Follows a link to these commands. */
export async function open(page, commands) {
  await page.evaluate(async (fragment) => {
    if ((location.hash || "#") === fragment) return;
    location.hash = fragment;
    await new Promise((done) => addEventListener("hashchange", () => setTimeout(done), { once: true }));
  }, toFragment(commands));
  await settled(page);
  const [refusal] = await page.locator(".home > .notice").allInnerTexts();
  if (refusal) throw new Error(`${commands}: ${refusal}`);
}

/** Types commands into the field of the card "Setup". */
export async function type(page, commands) {
  await page.getByLabel("Commands").fill(commands);
  await page.keyboard.press("Enter");
  await settled(page);
}

/** The step and the trace hash that the page shows. */
export async function moment(page) {
  await settled(page);
  return page.evaluate(() => ({ ...document.querySelector(".lab").dataset }));
}
