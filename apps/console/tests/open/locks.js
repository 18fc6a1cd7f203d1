// A lock shows its holder and its waiter, and passes on when the holder's lease is revoked.

import { checkAccessibility, press } from "../harness.js";

/** The page of a lease may ask once more after the revocation. */
export const expected = [404];

export default async function ({ page, cluster }) {
  const contend = async (lease) => {
    const post = (path, body) => fetch(`${cluster.url}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });
    await post("lease/grant", { ID: lease, TTL: 600 });
    await post("kv/put", { key: btoa(`nightly/${lease.toString(16)}`), lease });
  };
  // The older key holds the lock, although it has the later name.
  await contend(0xb);
  await contend(0xa);
  const row = (state, lease) => page.getByRole("row", { name: `nightly ${state} ${lease.padStart(16, "0")}` });

  await page.goto(`${cluster.url}/#/kv`);
  await page.getByRole("link", { name: "Leases and locks" }).click();
  await row("Waits, 1 of 1", "a").waitFor();
  await checkAccessibility(page);
  await row("Holds", "b").getByRole("link").click();
  await press(page, "Revoke");
  await press(page, "Revoke");
  await row("Holds", "a").waitFor();
}
