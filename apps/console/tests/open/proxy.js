// The console works behind a proxy that serves the node at a sub-path, and nothing else.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { pipeline } from "node:stream";
import { chooseFile } from "../harness.js";

export const expected = [502];

const SUB_PATH = "/tools/synod";

export default async function ({ page, cluster }) {
  let isCutOff = false;
  const proxy = createServer((incoming, outgoing) => {
    if (isCutOff) return outgoing.writeHead(502).end("<html><h1>502 Bad Gateway</h1></html>");
    if (!incoming.url.startsWith(`${SUB_PATH}/`)) return outgoing.writeHead(404).end();
    const { method, headers } = incoming;
    const forwarded = request(cluster.url + incoming.url.slice(SUB_PATH.length), { method, headers }, (response) =>
      pipeline(response, outgoing.writeHead(response.statusCode, response.headers), () => {}),
    );
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  });
  await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
  const url = `http://127.0.0.1:${proxy.address().port}${SUB_PATH}`;

  await page.goto(`${url}/`);
  await page.getByText("3 of 3").waitFor();
  for (const link of await page.getByRole("navigation").getByRole("link").all()) {
    await link.click();
    await page.getByRole("heading", { name: await link.innerText(), level: 1 }).waitFor();
  }

  // The node redirects this address to the page.
  await page.goto(`${url}/fs/`);
  await chooseFile(page, "Upload", "proxied.txt", Buffer.from("through"));
  const link = page.getByRole("link", { name: "Download proxied.txt" });
  const [download] = await Promise.all([page.waitForEvent("download"), link.click()]);
  assert.equal(readFileSync(await download.path(), "utf8"), "through");

  isCutOff = true;
  await page.getByRole("alert").getByText("Node 1 does not answer.").waitFor();
}
