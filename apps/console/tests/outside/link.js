// A browser that is not the node's user, as under WSL, works with the printed link, and lends it to no other site.
// It reaches the servers through a relay of another user, which needs root.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { chooseFile } from "../harness.js";

export const expected = [403, 404];

const RELAY = `process.setuid(65533);
  const relay = net.createServer((from) => stream.pipeline(from, net.connect(process.argv[1], "127.0.0.1"), from, () => {}));
  relay.listen(0, "127.0.0.1", () => console.log(relay.address().port));`;

export default async function ({ page, cluster }) {
  const children = [];
  const start = (program, words) => children[children.push(spawn(program, words, cluster.options)) - 1];
  /** The link that a command prints to a terminal, by way of a relay. */
  const linkOf = async (command) => {
    const terminal = start("script", ["-qfec", `exec '${cluster.program}' ${command}`, "/dev/null"]);
    for await (const line of createInterface({ input: terminal.stdout })) {
      if (!line.startsWith("Under WSL: ")) continue;
      const link = new URL(line.split(" ")[2]);
      link.port = await once(start(process.execPath, ["-e", RELAY, link.port]).stdout, "data");
      return link;
    }
    throw new Error(`${command} has printed no link`);
  };
  try {
    const link = await linkOf("ui --no-open");
    assert.equal((await linkOf("up --show")).search, link.search);
    await useConsole(page, cluster, link);
    await visitOtherSite(page, link);

    const lab = await linkOf("lab raft --no-open --port 0");
    assert.equal((await page.goto(lab.origin)).status(), 403);
    await page.goto(lab.href);
    await page.locator(".workbench").waitFor();
    assert.match(page.url(), /\/link-\w+\/#open\+raft/);
  } finally {
    await page.goto("about:blank");
    for (const child of children) child.kill();
  }
}

async function useConsole(page, cluster, link) {
  await page.goto(link.origin);
  await page.getByRole("alert").getByText("permission denied").waitFor();
  assert.equal((await page.request.post(`${link.origin}/console/token`)).status(), 403);

  await page.goto(link.href);
  await page.getByText("3 of 3").waitFor();
  assert.ok(!page.url().includes(link.searchParams.get("token")));
  assert.equal(await page.evaluate("document.cookie"), "");
  const [home] = page.url().split("#");
  assert.equal((await fetch(`${home}status`)).status, 403, "the address alone admits nobody");

  const { pages } = await (await page.request.get(`${home}console/session`)).json();
  const refused = [];
  page.on("response", (response) => response.status() === 403 && refused.push(response.url()));
  for (const { name } of pages) {
    await page.goto(`${home}#/${name}`);
    await page.locator("main h1").waitFor();
  }

  await cluster.run("fs", "mkdir", "/outside");
  await page.goto(`${home}#/fs?path=/outside`);
  await page.getByRole("heading", { name: "outside" }).waitFor();
  const contents = Buffer.alloc(3 << 20, "synod");
  await chooseFile(page, "Upload", "large.bin", contents);
  const saving = page.waitForEvent("download");
  await page.getByRole("link", { name: "Download large.bin" }).click();
  assert.ok(readFileSync(await (await saving).path()).equals(contents));
  assert.deepEqual(refused, []);
}

/** The other site is at another port of the same host, with which the browser shares its cookies. */
async function visitOtherSite(page, link) {
  const [home] = page.url().split("#");
  const cookies = [];
  const site = createServer((request, response) => {
    cookies.push(request.headers.cookie ?? "");
    response.setHeader("content-type", "text/html").end("<p>another site</p>");
  });
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const tab = await page.context().newPage();
  await tab.goto(`http://127.0.0.1:${site.address().port}/`);
  assert.equal(cookies.join(""), "");

  // Even the secret path does not help its pages.
  for (const url of [`${link.origin}/queue/push`, `${home}queue/push`]) {
    const push = (url) => fetch(url, { mode: "no-cors", credentials: "include", method: "POST", body: '{"work":"w"}' });
    const [response] = await Promise.all([tab.waitForResponse(url), tab.evaluate(push, url).catch(() => {})]);
    assert.equal(response.status(), 403);
  }
  await tab.close();
}
