// Measures how long the console's pages take to open on a lot of data. Use an optimised binary.
//
//   node scripts/measure.js [KEYS [FILES [NODES]]]      by default 1000000, 100000 and 3
//
// Each time runs from entering the address in a new tab, with nothing cached, until the first row
// of the table is visible.

import { Cluster, launch, newPage } from "../tests/harness.js";

const [keys = 1_000_000, files = 100_000, nodes = 3] = process.argv.slice(2).map(Number);
const RUNS = 5;

/** Writes random keys in short rounds until `count` reports enough of them. */
async function fill(cluster, benchmark, count) {
  const options = [
    "--keys",
    String(10 * keys),
    "--value-bytes",
    "32",
    "--in-flight",
    "1000",
    "--warm-up-seconds",
    "0",
    "--seconds",
    "2",
  ];
  for (let seed = 1; (await count()) < keys; seed++)
    await cluster.run("bench", ...benchmark, ...options, "--seed", String(seed));
  return count();
}

async function fillFolder(cluster) {
  let next = 0;
  const create = async () => {
    while (next < files) {
      const response = await fetch(`${cluster.url}/webhdfs/v1/big/part-${next++}?op=CREATE&data=true`, {
        method: "PUT",
      });
      if (!response.ok) throw new Error(await response.text());
    }
  };
  await Promise.all(Array.from({ length: 100 }, create));
}

async function timeToOpen(browser, url) {
  const page = await newPage(browser);
  const start = performance.now();
  await page.goto(url, { waitUntil: "commit" });
  await page.waitForFunction(() => document.querySelector("tbody a"));
  const elapsedMs = Math.round(performance.now() - start);
  await page.context().close();
  return elapsedMs;
}

const cluster = await Cluster.start({ nodes });
const browser = await launch();
try {
  const get = async (path) => (await fetch(`${cluster.url}${path}`)).json();
  const pages = { kv: `${await fill(cluster, ["kv", "--keep"], async () => (await get("/kv?count")).count)} keys` };
  pages.store = `${await fill(cluster, ["store"], async () => (await get("/store/status")).nodes[0].holdings?.keys ?? 0)} rows`;
  await fillFolder(cluster);
  pages["fs?path=/big"] = `${files} files`;
  for (const [address, size] of Object.entries(pages)) {
    const times = [];
    for (let run = 0; run < RUNS; run++) times.push(await timeToOpen(browser, `${cluster.url}/#/${address}`));
    times.sort((a, b) => a - b);
    console.log(
      `${address}, ${size}: median ${times[RUNS >> 1]} ms (${times[0]} to ${times.at(-1)} ms in ${RUNS} runs)`,
    );
  }
} finally {
  await browser.close();
  await cluster.stop();
}
