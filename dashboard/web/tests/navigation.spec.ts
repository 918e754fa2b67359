import { Dashboard } from './support/dashboard';
import { expect, password, startSession, test } from './support/fixtures';
import { client, withServer } from './support/server';

test("a new tenant's owner sees at most 15 pages", async ({ browser }) => {
  // A price turns billing on for the whole server, so this test has its own.
  await withServer({}, async (server) => {
    const email = 'owner@acme.test';
    const features = { kv: true, traces: true, streams: true, timers: true, ephemeral: true };
    await server.admin('POST', '/plans', { code: 'paid', features, price: { currency: 'EUR', monthly_fee: '9' } });
    await server.admin('POST', '/bootstrap', { tenant_slug: 'acme', plan: 'paid', admin_email: email, password });
    await server.admin('POST', '/tenants/acme/owners', { email });
    const ui = new Dashboard(await browser.newPage({ baseURL: server.gateway_url }));
    await startSession(ui, server, email, password);
    await Promise.all([ui.page.waitForResponse(/by=op/), ui.open('')]);
    const links = ui.page.getByRole('banner').or(ui.tabs).locator('a[href^="/dashboard/"]');
    const pages = new Set<string>();
    for (const entry of await ui.sidebar.getByRole('link').allInnerTexts()) {
      await ui.go(entry);
      await expect(ui.sidebar.locator('[aria-current]')).toHaveText(entry);
      for (const path of await links.evaluateAll((all: HTMLAnchorElement[]) => all.map((a) => a.pathname)))
        pages.add(path.replace('/dashboard/', ''));
    }
    expect([...pages]).toEqual(expect.arrayContaining(['account', 'billing', 'organization', 'audit']));
    expect(pages.size, [...pages].join()).toBeLessThanOrEqual(15);
    await ui.page.close();
  });
});

test('merged and hidden pages keep their addresses and their names in the search', async ({ operator: ui, tenant }) => {
  const { page } = ui;
  await page.setViewportSize({ width: 1366, height: 500 });
  for (const [path, name, heading, entry] of [
    ['usage', 'Usage', 'Plan and usage', 'Plan and usage'],
    ['limits', 'Limits', 'Plan: no-limits', 'Plan and usage'],
    ['refusals', 'Refusals', 'Recent refusals', 'Plan and usage'],
    ['schedules', 'Schedules', 'Schedules', 'Schedules and timers'],
    ['timers', 'Timers', 'Timers', 'Schedules and timers'],
    ['domains', 'Domains', 'Domains', 'Settings'],
    ['notifications', 'Notifications', 'Notifications', 'Settings'],
    ['webhooks', 'Webhooks', 'Webhooks', 'Settings'],
    ['streams', 'Streams', 'Streams', 'Streams'],
    ['ephemeral', 'Ephemeral queues', 'Ephemeral queues', 'Queues'],
    ['traces', 'Traces', 'Traces', 'Queues'],
    ['dead-letters', 'Dead letters', 'Jobs', 'Queues'],
    ['messages', 'Messages', 'Jobs', 'Queues'],
    ['admin/system', 'System', 'System', 'System'],
    ['admin/cells', 'Cells', 'Cells', 'System'],
  ] as const) {
    await test.step(name, async () => {
      await ui.open(path, { cluster: tenant.slug });
      await expect(ui.sidebar.locator('[aria-current]')).toHaveText(entry);
      await expect(ui.main.getByRole('progressbar')).toHaveCount(0);
      await expect(ui.main.getByRole('heading', { name: heading, exact: true }).first()).toBeInViewport();
      await page.getByTitle('Your account').click();
      await page.getByLabel('Find a page or queue').fill(name);
      await expect(ui.sidebar.locator(`a[href="/dashboard/${path}?cluster=${tenant.slug}"]`)).toBeVisible();
    });
  }
});

test('a feature is listed once its cluster uses it, and finding out is free', async ({
  operator: ui,
  tenant,
  server,
}) => {
  const { page } = ui;
  const optional = ui.sidebar.or(ui.tabs).getByRole('link', { name: /Streams|Ephemeral|Traces/ });
  let lookups = 0;
  page.on('request', (request) => (lookups += Number(request.url().includes('by=op'))));
  await page.clock.install();
  for (const path of ['streams', 'ephemeral', 'traces']) {
    await ui.open(path, { cluster: tenant.slug }); // looking is not using
    await expect(ui.main.locator('.empty')).toBeVisible();
  }
  await ui.go('Queues');
  await page.clock.fastForward('30:00');
  await expect(ui.main).toContainText('No queues yet');
  await expect(optional).toHaveText([]);
  expect(lookups).toBe(3);
  expect(JSON.stringify(await server.admin('GET', `/usage?cluster=${tenant.slug}&by=op`))).not.toMatch(
    /streams|ephemeral|traces/,
  );

  const expectListed = (names: string[]) =>
    expect(async () => {
      await page.reload();
      await expect(optional).toHaveText(names, { timeout: 5000 });
    }).toPass();
  await tenant.api('POST', '/ephemeral/push', { queue: 'presence', messages: [{ payload: 1 }] });
  await expectListed(['Ephemeral queues']);
  await tenant.push('orders');
  const [job] = await tenant.consume('orders', 'billing', 1);
  await tenant.api('POST', '/traces', { transactionId: job?.transactionId, partitionId: job?.partitionId, data: 1 });
  await client(server.gateway_url, tenant.key)('POST', '/streams/v1/queries', {
    name: 'totals',
    source_queue: 'orders',
    config_hash: 'v1',
  });
  await expectListed(['Streams', 'Ephemeral queues', 'Traces']);

  const other = `${tenant.slug}-staging`;
  await server.admin('POST', '/clusters', { tenant: tenant.slug, slug: other, plan: 'no-limits' });
  await expectListed(['Streams', 'Ephemeral queues', 'Traces']);
  await page.getByTitle('Switch cluster').click();
  await ui.field('Search clusters').fill(other);
  await ui.follow(other);
  await ui.go('Queues');
  await expect(optional).toHaveText([]);
});
