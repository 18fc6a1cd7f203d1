// A page of another site changes nothing, also if its name leads to the node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { ALLOWED_NAME, FOREIGN_NAME } from "../harness.js";

export default async function ({ page, cluster }) {
  const size = async () => (await fetch(`${cluster.url}/queue/size`, { method: "POST" })).json();
  const before = await size();
  const site = createServer((_, response) =>
    response.setHeader("content-type", "text/html").end(`<a href="${cluster.url}/">console</a>`),
  );
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  // This tab is not watched for requests to other origins.
  const tab = await page.context().newPage();
  const statusOf = async (url, options) => {
    const send = tab.evaluate(
      ([url, options]) =>
        fetch(url, { mode: "no-cors", ...options }).then(
          () => {},
          () => {},
        ),
      [url, options],
    );
    const [response] = await Promise.all([tab.waitForResponse(url), send]);
    return response.status();
  };
  const push = { method: "POST", body: '{"work": "planted"}' };

  await tab.goto(`http://127.0.0.1:${site.address().port}/`);
  assert.equal(await statusOf(`${cluster.url}/queue/push`, push), 403);
  await tab.getByRole("link").click();
  await tab.getByRole("heading", { name: "Overview" }).waitFor();

  const { port } = new URL(cluster.url);
  assert.equal((await tab.goto(`http://${FOREIGN_NAME}:${port}/`)).status(), 403);
  assert.equal(await statusOf(`http://${FOREIGN_NAME}:${port}/queue/push`, push), 403);
  assert.deepEqual(await size(), before);

  await tab.goto(`http://${ALLOWED_NAME}:${port}/`);
  assert.equal(await statusOf(`http://${ALLOWED_NAME}:${port}/queue/size`, { method: "POST" }), 200);
}
