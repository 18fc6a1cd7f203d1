// Starts a cluster and a headless browser, for the tests and the scripts.
//
// SYNOD_PROGRAM names the binary, and CHROMIUM the browser. With CONSOLE_FROM_SOURCE=1 the browser
// gets scripts and styles from the working tree, so that a change needs no build.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

export const ROOT = resolve(import.meta.dirname, "../../..");
export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 360, height: 740 };
/** A name that the browser resolves to loopback, as after DNS rebinding. */
export const FOREIGN_NAME = "other-site.test";
/** A name like it, which the nodes are told to accept. */
export const ALLOWED_NAME = "console.test";
const TIMEOUT_MS = 60_000;

/** A cluster of `synod up all` in a temporary directory. */
export class Cluster {
  static async start({ secure = false, nodes = 3 } = {}) {
    const cluster = new Cluster();
    cluster.dir = mkdtempSync(join(tmpdir(), "synod-console-"));
    cluster.program = resolve(process.env.SYNOD_PROGRAM ?? join(ROOT, "target/release/synod"));
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("SYNOD_")));
    cluster.options = {
      cwd: cluster.dir,
      env: { ...env, XDG_RUNTIME_DIR: cluster.dir, SYNOD_CONSOLE_HOSTS: ALLOWED_NAME },
    };
    const words = ["up", "all", "--port", "0", "--nodes", String(nodes), "--json", ...(secure ? ["--secure"] : [])];
    cluster.up = spawn(cluster.program, words, { ...cluster.options, stdio: ["ignore", "pipe", "inherit"] });
    cluster.ended = once(cluster.up, "exit");
    process.once("exit", () => cluster.up.kill("SIGINT"));
    await new Promise((ready, fail) => {
      cluster.ended.then(() => fail(new Error("`synod up` has ended")), fail);
      createInterface({ input: cluster.up.stdout }).on("line", (line) => {
        const event = JSON.parse(line);
        if (event.event === "started") cluster.nodes = event.nodes;
        if (event.event === "ready") ready();
      });
    });
    cluster.urls = cluster.nodes.map(({ http }) => `${secure ? "https" : "http"}://${http}`);
    cluster.url = cluster.urls[0];
    return cluster;
  }

  /** Runs a command that must succeed, and returns its output. */
  run(...words) {
    return this.feed("", ...words);
  }

  /** Like `run`, with this standard input. */
  feed(input, ...words) {
    return new Promise((done, fail) => {
      const child = execFile(this.program, words, { ...this.options, maxBuffer: 1 << 28 }, (error, output) =>
        error ? fail(error) : done(output),
      );
      // The command may end without reading.
      child.stdin.on("error", () => {}).end(input);
    });
  }

  async stop() {
    this.up.kill("SIGINT");
    await this.ended;
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Starts a browser that can resolve no name of the network. */
export function launch() {
  const rules = `MAP ${FOREIGN_NAME} 127.0.0.1, MAP ${ALLOWED_NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`;
  const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";
  return chromium.launch({
    executablePath,
    args: ["--disable-gpu", "--no-proxy-server", `--host-resolver-rules=${rules}`],
  });
}

/** Opens a tab with a profile of its own. */
export async function newPage(browser, options = {}) {
  const context = await browser.newContext({
    viewport: DESKTOP,
    ignoreHTTPSErrors: true,
    reducedMotion: "reduce",
    locale: "en-US",
    ...options,
  });
  context.setDefaultTimeout(TIMEOUT_MS);
  if (process.env.CONSOLE_FROM_SOURCE) {
    await context.route(/\/console\/.*\.(js|css)$/, (route) => {
      const name = new URL(route.request().url()).pathname.slice("/console/".length);
      const service = /^pages\/(\w+)\.js$/.exec(name)?.[1];
      const paths = [
        `apps/console/web/${name}`,
        `services/${service}/server/src/page.js`,
        `apps/host/src/${service}/page.js`,
      ];
      const path = paths.map((path) => join(ROOT, path)).find(existsSync);
      return path ? route.fulfill({ path }) : route.continue();
    });
  }
  return context.newPage();
}

/** Repeats `check` until it returns something true, and returns that. */
export async function until(what, check) {
  for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await sleep(200)) {
    const result = await check();
    if (result) return result;
  }
  throw new Error(`timed out waiting until ${what}`);
}

/** Clicks the button with exactly this name, in the open dialog if there is one. */
export async function press(page, name) {
  const dialog = page.locator("dialog[open]");
  const scope = (await dialog.count()) > 0 ? dialog : page;
  await scope.getByRole("button", { name, exact: true }).first().click();
}

/** Presses a button that asks for files, and chooses one. */
export async function chooseFile(page, button, name, buffer) {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, button)]);
  await chooser.setFiles({ name, mimeType: "application/octet-stream", buffer });
}
