// The overview shows the services and the log that use each node's resources.

export default async function ({ page, cluster }) {
  await page.goto(cluster.url);
  const row = page.locator(".usage tbody tr").first();
  await row.getByText(/^log [\d.]+ \w+$/).waitFor();
  await row.locator(".meter", { hasText: " of " }).first().waitFor();
}
