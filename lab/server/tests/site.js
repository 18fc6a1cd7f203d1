// Checks that the static site gives the same trace hashes as the binary: node tests/site.js DIR
//
// The site is served below a path, by a host that does not know WebAssembly's media type. Its
// course.txt is replaced with the example of a teacher's file.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { Lab, ROOT, launch, moment, newTab, open } from "./harness.js";

const PREFIX = "/courses/2/lab/";
const COURSE = join(ROOT, "lab/server/examples/course.txt");
const TYPES = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml" };

const host = createServer(async (request, response) => {
  const { pathname } = new URL(request.url, "http://127.0.0.1");
  const name = pathname.slice(PREFIX.length) || "index.html";
  const path = name === "course.txt" ? COURSE : join(process.argv[2], name);
  const body = pathname.startsWith(PREFIX) && (await readFile(path).catch(() => null));
  response.writeHead(body ? 200 : 404, { "content-type": TYPES[extname(name)] ?? "application/octet-stream" });
  response.end(body || "");
});
await once(host.listen(0, "127.0.0.1"), "listening");

const lab = await Lab.start(COURSE);
const runs = lab.systems.flatMap(({ name, scenarios, exercises }) => [
  ...exercises.map((exercise) => `open ${name} exercise=${exercise.name}; step 5`),
  `open ${name} seed=7; step 300; back 20`,
  ...scenarios.flatMap(({ name: scenario, rule }) =>
    ["", ...(rule ? [` without=${rule}`] : [])].map(
      (without) => `open ${name} scenario=${scenario}${without}; caption 999`,
    ),
  ),
]);
const browser = await launch();
try {
  const page = await newTab(browser, `http://127.0.0.1:${host.address().port}${PREFIX}`);
  for (const commands of runs) {
    await open(page, commands);
    const { step, hash } = await lab.ask(commands);
    assert.deepEqual({ commands, ...(await moment(page)) }, { commands, step: String(step), hash });
  }
  assert.deepEqual(page.problems, []);
  console.log(`${runs.length} runs of ${lab.systems.length} systems have the same trace hash in WebAssembly`);
} finally {
  await browser.close();
  host.close();
  lab.stop();
}
