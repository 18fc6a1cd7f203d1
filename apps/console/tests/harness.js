// Starts a cluster and a headless browser, for the tests and the scripts.
//
// SYNOD_PROGRAM names the binary, and CHROMIUM the browser. With CONSOLE_FROM_SOURCE=1 the browser
// gets scripts and styles from the working tree, so that a change needs no build.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { createHash, createHmac, randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "node:tls";
import axe from "axe-core";
import { chromium } from "playwright-core";

export const ROOT = resolve(import.meta.dirname, "../../..");
export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 360, height: 740 };
/** A name that the browser resolves to loopback, as after DNS rebinding. */
export const FOREIGN_NAME = "other-site.test";
/** A name like it, which the nodes are told to accept. */
export const ALLOWED_NAME = "console.test";
const TIMEOUT_MS = 60_000;
/** The access key for all buckets. */
const S3_KEY = { id: "console-test", secret: "console-test-secret" };

/** A cluster of `synod up all` in a temporary directory. */
export class Cluster {
  static async start({ secure = false, insecure = false, nodes = 3, dir } = {}) {
    const cluster = new Cluster();
    cluster.dir = dir ?? mkdtempSync(join(tmpdir(), "synod-console-"));
    cluster.program = resolve(process.env.SYNOD_PROGRAM ?? join(ROOT, "target/release/synod"));
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("SYNOD_")));
    cluster.options = {
      cwd: cluster.dir,
      env: { ...env, XDG_RUNTIME_DIR: cluster.dir, SYNOD_CONSOLE_HOSTS: ALLOWED_NAME, SYNOD_INSECURE: `${insecure}` },
    };
    const words = ["up", "all", "--port", "0", "--nodes", String(nodes), "--json", ...(secure ? ["--secure"] : [])];
    words.push("--access-key", S3_KEY.id, "--secret-key", S3_KEY.secret);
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

  /** Like `fetch`, with a signature for S3. The URL's parameters must be sorted, each with a `=`. */
  s3(url, { method, body, headers }) {
    const { host, pathname, search } = new URL(url);
    const time = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
    const scope = `${time.slice(0, 8)}/us-east-1/s3/aws4_request`;
    const sent = { ...headers, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": time };
    const signed = Object.entries({ host, ...sent }).sort();
    const names = signed.map(([name]) => name).join(";");
    const lines = signed.map(([name, value]) => `${name}:${value}\n`).join("");
    const request = [method, pathname, search.slice(1), lines, names, "UNSIGNED-PAYLOAD"].join("\n");
    const statement = ["AWS4-HMAC-SHA256", time, scope, createHash("sha256").update(request).digest("hex")].join("\n");
    const derive = (key, text) => createHmac("sha256", key).update(text).digest();
    const signature = [...scope.split("/"), statement].reduce(derive, `AWS4${S3_KEY.secret}`).toString("hex");
    const authorization = `AWS4-HMAC-SHA256 Credential=${S3_KEY.id}/${scope}, SignedHeaders=${names}, Signature=${signature}`;
    return fetch(url, { method, body, headers: { ...sent, authorization } });
  }

  /** Stops the nodes, and keeps their data. */
  async halt() {
    this.up.kill("SIGINT");
    await this.ended;
  }

  async stop() {
    await this.halt();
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
      const name = new URL(route.request().url()).pathname.split("/console/")[1];
      // A page is `pages/SERVICE.js`, and its further modules are `pages/SERVICE-PART.js`.
      const [, service, part] = /^pages\/(\w+)(-.+)?\.js$/.exec(name) ?? [];
      const file = part ? `${service}${part}.js` : "page.js";
      const own = { redis: "redis/server/src/redis-page.js", jobs: "mapreduce/server/src/page.js" }[service];
      const folder = service === "cache" ? "redis" : service;
      const paths = [`apps/console/web/${name}`, `services/${own ?? `${folder}/server/src/${file}`}`];
      const path = paths.map((path) => join(ROOT, path)).find(existsSync);
      if (!path) return route.continue();
      // The node makes the same replacement in `src/files.rs`.
      const body = readFileSync(path, "utf8").replaceAll("/console/kit.js", "../kit.js");
      return route.fulfill({ body, contentType: name.endsWith(".css") ? "text/css" : "text/javascript" });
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

/** Types into the page's search. */
export async function search(page, text) {
  await page.getByRole("searchbox").fill(text);
  await page.keyboard.press("Enter");
}

/** Logs the page's browser in at a node, with a new token of this user. */
export async function logInAs(page, cluster, user, url = cluster.url) {
  const token = (await cluster.run("users", "token", user, randomUUID())).trim();
  const logIn = () => page.request.post(`${url}/console/session`, { data: { token } });
  await until("the node knows the token", async () => (await logIn()).ok());
}

/** Logs in as root, and opens a page such as `kv?key=a`. */
export async function openAsRoot(page, cluster, address) {
  await logInAs(page, cluster, "root");
  await page.goto(`${cluster.url}/#/${address}`);
}

/** Runs a Lua script in a secure cluster, in a database of Redis that no other scenario uses. */
export async function fillRedis(cluster, database, script) {
  const user = `filler${database}`;
  await cluster.run("roles", "grant", "filler", "read,write", "redis");
  await cluster.feed("long-enough\n", "users", "add", user, "--role", "filler", "--password");
  const { hostname, port } = new URL(`redis://${cluster.nodes[0].redis.client}`);
  const socket = connect(Number(port), hostname, { ca: readFileSync(join(cluster.dir, "synod-data/certs/ca.pem")) });
  socket.write(`AUTH ${user} long-enough\r\nSELECT ${database}\r\n`);
  socket.write(`*3\r\n$4\r\nEVAL\r\n$${Buffer.byteLength(script)}\r\n${script}\r\n$1\r\n0\r\nQUIT\r\n`);
  assert.equal((await socket.toArray()).join(""), "+OK\r\n+OK\r\n$-1\r\n+OK\r\n");
}

/** Delays the page's requests that match `pattern` until the returned function is called. */
export async function hold(page, pattern) {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(pattern, (route) => released.then(() => route.fallback()));
  return release;
}

/** Presses a button that asks for files, and chooses one. */
export async function chooseFile(page, button, name, buffer) {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, button)]);
  await chooser.setFiles({ name, mimeType: "application/octet-stream", buffer });
}

/** Fails if axe-core finds anything in what the page shows now, in either theme. */
export async function checkAccessibility(page) {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axe.source);
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    // Only the colours differ between the themes.
    const options = { resultTypes: ["violations"], ...(colorScheme === "dark" && { runOnly: ["color-contrast"] }) };
    const { violations } = await page.evaluate((options) => globalThis.axe.run(options), options);
    const found = violations.map(({ id, nodes }) => `${id} at ${nodes[0].html}: ${nodes[0].failureSummary}`);
    assert.deepEqual(found, [], `${page.url()}, ${colorScheme}`);
  }
}
