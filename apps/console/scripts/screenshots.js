// Makes the pictures in docs/images from a new cluster with example data, under light load.
//
//   node scripts/screenshots.js          the pictures of the manual
//   node scripts/screenshots.js DIR      every page, at two widths and in both themes, for a review

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster, DESKTOP, PHONE, ROOT, launch, newPage } from "../tests/harness.js";

/** The time that the charts take to fill. */
const LOAD_MS = 33_000;

const KEYS = {
  "config/api/rate-limit": "2000",
  "config/api/timeout": "30s",
  "config/db/primary": "db-2.internal:5432",
  "config/web": JSON.stringify(
    { replicas: 3, region: "eu-west", features: { checkout: true, search: "beta" } },
    null,
    2,
  ),
  "flags/new-checkout": "on",
  "config/log-level": "info",
};
const ROWS = { "carts/1041": "milk, eggs", "carts/1042": "tea", "sessions/9f2c": '{"user":1041}' };
const FILES = {
  "/data/README.txt": "Daily exports of the shop's orders.\n",
  "/data/customers.csv": "id,country\n1041,DE\n".repeat(9000),
  "/data/orders.csv": "id,total\n1,19.90\n".repeat(140_000),
  "/data/logs/web.log": "GET /\n",
  "/data/models/ranker.bin": "\0\x01",
};
const SERVER = 'echo "listening on $PORT"; n=0; while :; do n=$((n+1)); echo "GET /orders/$n 200"; sleep 3; done';

const VIEWS = {
  overview: "",
  node: "node?id=1",
  keys: "kv?prefix=config/",
  leases: "kv?view=leases",
  key: "kv?key=config/web",
  store: "store",
  row: "store?key=carts/1041",
  files: "fs?path=/data",
  file: "fs?path=/data/orders.csv",
  tasks: "tasks",
  app: "tasks?app=web",
  task: "tasks?task=web.0.1",
  jobs: "jobs",
  job: "jobs?id=1",
  queue: "queue",
};

async function seed(cluster) {
  for (const [key, value] of Object.entries(KEYS)) await cluster.run("kv", "put", key, value);
  await cluster.run("kv", "put", "config/maintenance", "until 18:00", "--ttl", "1h");
  for (const [key, value] of Object.entries(ROWS)) await cluster.run("store", "put", key, value);
  for (const [path, contents] of Object.entries(FILES)) await cluster.feed(contents, "fs", "put", "-", path);
  await cluster.run(
    "tasks",
    "run",
    "--name",
    "web",
    "--instances",
    "2",
    "--ports",
    "1",
    "--cpus",
    "0.5",
    "--mem",
    "2G",
    "--",
    "sh",
    "-c",
    SERVER,
  );
  await cluster.run("tasks", "run", "--name", "report", "--wait", "--", "echo", "done");
  await cluster.run("job", "count", "synod:///data/orders.csv", "--run-on", "cluster");
  await fetch(`${cluster.url}/queue/push`, { method: "POST", body: '{"work": "resize cat.jpg"}' });
}

/** Writes at a rate that rises and falls. */
async function load(cluster, isOver) {
  const put = (path) => fetch(`${cluster.url}${path}`, { method: "PUT", body: "1" });
  for (const start = Date.now(); !isOver();) {
    const seconds = (Date.now() - start) / 1000;
    const count = Math.round(9 + 4 * Math.sin(seconds / 4) + 2 * Math.sin(seconds / 1.3));
    await Promise.all([
      sleep(100),
      put("/store/keys/default/visits"),
      ...Array.from({ length: count }, () => put("/kv/stats/visits")),
    ]);
  }
}

async function shoot(page, address, path, fullPage) {
  await page.evaluate((hash) => (location.hash = hash), `#/${address}`);
  await sleep(address ? 700 : 200);
  await page.locator("main h1").waitFor();
  await page.getByText("Examining the cluster").waitFor({ state: "detached" });
  await page.screenshot({ path, fullPage });
}

const reviewDir = process.argv[2];
const dir = reviewDir ?? join(ROOT, "docs/images");
mkdirSync(dir, { recursive: true });
const cluster = await Cluster.start();
const browser = await launch();
try {
  await seed(cluster);
  const page = await newPage(browser);
  let isOver = false;
  const loading = load(cluster, () => isOver);
  await page.goto(cluster.url);
  await sleep(LOAD_MS);
  await page.setViewportSize({ width: 1280, height: 840 });
  await shoot(page, VIEWS.overview, join(dir, "console-overview.png"), false);
  isOver = true;
  await loading;
  await page.setViewportSize({ width: 1100, height: 600 });
  await shoot(page, VIEWS.keys, join(dir, "console-keys.png"), false);
  await shoot(page, VIEWS.files, join(dir, "console-files.png"), false);
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 1100, height: 640 });
  await shoot(page, VIEWS.tasks, join(dir, "console-tasks.png"), false);
  for (const [name, address] of Object.entries(reviewDir ? VIEWS : {})) {
    for (const size of [DESKTOP, PHONE]) {
      for (const colorScheme of ["light", "dark"]) {
        await page.setViewportSize(size);
        await page.emulateMedia({ colorScheme });
        await shoot(page, address, join(dir, `${name}-${size.width}-${colorScheme}.png`), true);
      }
    }
  }
} finally {
  await browser.close();
  await cluster.stop();
}
