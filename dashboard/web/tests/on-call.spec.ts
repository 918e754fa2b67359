// Incidents that a tenant must be able to resolve from the overview, with at most four clicks and one search.
import { execFileSync } from 'node:child_process';
import type { Dashboard } from './support/dashboard';
import { expect, test, type Tenant } from './support/fixtures';

interface Effort {
  clicks: number;
  searches: number;
}

/** Runs steps from the overview and checks the clicks and searches that the browser saw meanwhile. */
async function journey(ui: Dashboard, steps: () => Promise<void>, maxClicks = 4) {
  await ui.open('');
  await ui.expectTitle('Overview');
  const effort = await ui.page.evaluateHandle(() => {
    const effort: Effort = { clicks: 0, searches: 0 };
    addEventListener('pointerdown', () => effort.clicks++, true);
    // Playwright chooses an option without a pointer.
    addEventListener('input', (e) => effort[e.target instanceof HTMLSelectElement ? 'clicks' : 'searches']++, true);
    return effort;
  });
  await steps();
  const { clicks, searches } = await effort.jsonValue();
  expect(clicks).toBeGreaterThan(0);
  expect(clicks).toBeLessThanOrEqual(maxClicks);
  expect(searches).toBeLessThanOrEqual(1);
}

const finding = (ui: Dashboard, text: RegExp) => ui.main.getByRole('link', { name: text });

async function search(ui: Dashboard, text: string) {
  await ui.field('Search').fill(text);
}

async function pop(tenant: Tenant, group: string) {
  const query = `consumerGroup=${group}&subscriptionMode=all&wait=true`;
  const { messages } = await tenant.api<{ messages: [{ transactionId: string }] }>('GET', `/pop/queue/orders?${query}`);
  return messages[0];
}

const order = (n: number) => ({
  queue: 'orders',
  partition: `p${Math.floor(n / 10_000) % 8}`,
  transactionId: `order-${n}`,
  payload: { customer: `c${n}x` },
});

const pushOrders = (tenant: Tenant, from: number, count: number) =>
  tenant.api('POST', '/push', { items: Array.from({ length: count }, (_, i) => order(from + i)) });

for (const unordered of [false, true])
  for (const status of ['failed', 'dlq'])
    test(`three clicks show a job's error and payload and run it again: ${status}, unordered ${unordered}`, async ({
      ui,
      tenant,
    }) => {
      await tenant.api('POST', '/configure', { queue: 'orders', options: { unordered, retryBackoffMs: 3_600_000 } });
      await pushOrders(tenant, 7, 1);
      await tenant.api('POST', '/ack', { ...(await pop(tenant, 'billing')), status, error: 'card declined' });
      const steps = async () => {
        await finding(ui, /(in|on) orders/).click();
        await expect(ui.main).toContainText('c7x');
        await expect(ui.main).toContainText('card declined');
        await (status === 'dlq' ? ui.act('Replay') : ui.click('Retry now'));
      };
      await journey(ui, steps, 3);
      expect(await pop(tenant, 'billing')).toMatchObject({ data: { customer: 'c7x' } });
    });

test('one of two groups has stopped: name it, and say since when @long', async ({ ui, tenant }) => {
  await pushOrders(tenant, 0, 2);
  await tenant.consume('orders', 'shipping', 2);
  const before = Date.now();
  await tenant.consume('orders', 'billing', 1);
  const after = Date.now();

  // Orders keep coming for the 30 seconds that make a group count as stopped, and only shipping reads them.
  let pushed = 2;
  await expect(async () => {
    await pushOrders(tenant, pushed++, 1);
    await tenant.consume('orders', 'shipping', 1);
    expect(await tenant.api('GET', '/consumer-groups')).toContainEqual(expect.objectContaining({ stopped: true }));
  }).toPass({ intervals: [1000], timeout: 120_000 });

  await journey(ui, async () => {
    await expect(finding(ui, /stopped reading/)).toHaveText([/^billing stopped reading orders \d+ \w+ ago/]);
    await finding(ui, /stopped reading/).click();
    await expect(ui.row('billing').getByRole('cell')).toContainText(['billing', 'Stopped', String(pushed - 1)]);
    await expect(ui.row('shipping')).toContainText('Stable');
    for (const column of ['Last poll', 'Last ack']) {
      const shown = await ui.row('billing').locator(`[data-label="${column}"] time`).getAttribute('datetime');
      expect(Date.parse(shown ?? '')).toBeGreaterThanOrEqual(before);
      expect(Date.parse(shown ?? '')).toBeLessThanOrEqual(after);
    }
    await ui.expectAccessible();
    await ui.follow('billing');
    await expect(ui.main).toContainText('This group has stopped');
  });
});

test('nothing reads a queue: name it, and show its backlog over the chosen range @long', async ({
  ui,
  tenant,
  server,
}) => {
  await tenant.push('never-read', 3);
  execFileSync('psql', [
    server.postgres_dsn,
    '-c',
    `UPDATE queen.log_partitions SET oldest_live_at = now() - interval '16 minutes'
      WHERE queue_id IN (SELECT id FROM queen.queues WHERE name = 'never-read')`,
  ]);
  await journey(ui, async () => {
    await finding(ui, /^never-read has no consumer group, with a backlog of 3 jobs up to \d+ min/).click();
    await ui.expectTitle('never-read');
    await ui.follow('Activity');
    await ui.main.getByText('24 h').first().click();
    for (const name of [/^Backlog/, /^Throughput/])
      await expect(ui.main.getByRole('img', { name }).locator('.uplot')).toHaveAttribute('data-minutes', '1440');
  });
});

test('a message blocks its partition: see its attempts and last error, and dead-letter it @long', async ({
  ui,
  tenant,
}) => {
  await tenant.api('POST', '/configure', { queue: 'orders', options: { retryLimit: 100 } });
  await pushOrders(tenant, 0, 5);
  for (const n of [1, 2, 3])
    await tenant.api('POST', '/ack', { ...(await pop(tenant, 'billing')), status: 'failed', error: `<b>timeout ${n}` });
  await pop(tenant, 'billing'); // a consumer holds it now

  await ui.open('groups/detail', { group: 'billing', queue: 'orders' });
  await expect(ui.row('Offset 0 in p0')).toContainText('<b>timeout 3');

  await journey(ui, async () => {
    await finding(ui, /^A message blocks billing on orders/).click();
    await expect(ui.main).toContainText('order-0');
    await expect(ui.main).toContainText(/Producer\S.* \(API key \w+\)/);
    await expect(ui.row('billing').getByRole('cell')).toContainText(['billing', 'Running', '4', '<b>timeout 3']);
    await ui.expectAccessible();
    await ui.click('Move to dead letters');
    await ui.save('Move to dead letters');
    await expect(ui.main).toContainText(/Dead-lettered for billing on .* after 4 failures:<b>timeout 3/);
  });
  expect(await pop(tenant, 'billing')).toMatchObject({ transactionId: 'order-1' });
});

test('find order 123 among a million messages, with progress and a way to stop @long', async ({ ui, tenant }) => {
  await tenant.api('POST', '/configure', { queue: 'orders', options: { dedupWindowSeconds: 0 } });
  for (let n = 0; n < 1_000_000; n += 10_000) await pushOrders(tenant, n, 10_000);

  await journey(ui, async () => {
    await ui.searchJobs();
    await search(ui, 'order-123');
    await expect(ui.main).toContainText('Search complete · 1 found', { timeout: 120_000 });
    await ui.follow('order-123');
    await expect(ui.field('Payload')).toContainText('c123x');
    await ui.follow('Jobs');
    await expect(ui.main).toContainText('Search complete · 1 found');
  });

  // The third step is held back, so that the search cannot end before it is stopped.
  let steps = 0;
  await ui.page.route('**/messages/search?*', (route) => (++steps === 3 ? undefined : route.continue()));
  await journey(ui, async () => {
    await ui.follow('orders');
    await search(ui, 'C123X');
    await expect(ui.main).toContainText(/Searching · 0 found in 1\d\d,\d{3} of 1,000,000 messages/);
    await expect(ui.main.getByRole('meter')).toHaveAttribute('aria-valuenow', /^1\d$/);
    await expect.poll(() => steps).toBe(3);
    await ui.click('Stop');
    await expect(ui.main).toContainText('Search stopped');
    await ui.expectAccessible();
    expect(steps).toBe(3);
    await ui.click('Continue');
    await expect(ui.main).toContainText('Search complete · 1 found', { timeout: 120_000 });
    await ui.follow('order-123');
    await expect(ui.field('Payload')).toContainText('c123x');
  });
});

test('replay only the dead letters with one error @long', async ({ ui, tenant }) => {
  await tenant.push('payments', 9);
  for (const error of ['timeout after 30 s', 'timeout after 5 s', 'timeout after 5 s: card declined'])
    await tenant.consume('payments', 'billing', 3, error);

  await journey(ui, async () => {
    await finding(ui, /^9 dead letters to review in payments/).click();
    await ui.fill({ Error: ['timeout after <n> s'] });
    await ui.click('Replay all');
    await expect(ui.dialog).toContainText('Errortimeout after <n> sAffects6 dead letters');
    await ui.save('Replay all');
    await expect(ui.row('Done')).toContainText('6 of 6 replayed');
  });
  await ui.fill({ Error: [''] });
  await expect(ui.row('billing')).toHaveText([/declined/, /declined/, /declined/]);
});

test('find a message by the indented text that its page shows @long', async ({ ui, tenant }) => {
  await tenant.api('POST', '/push', { items: [{ queue: 'orders', payload: { order: 123 } }] });
  await ui.open('messages');
  await search(ui, '"order": 123');
  await expect(ui.main).toContainText('Search complete · 1 found');
});

test('select dead letters, and filter them by a part of a name @long', async ({ ui, tenant }) => {
  await tenant.push('payments', 5);
  await tenant.push('repairs');
  await tenant.consume('payments', 'billing', 5, 'declined');
  await ui.open('dead-letters');
  await ui.fill({ Queue: 'pa' });
  await expect(ui.main).toContainText('No queue is named paChoose one: payments, repairs');
  await ui.fill({ Queue: 'pay', 'Consumer group': 'bill' });
  for (const name of ['payments', 'billing']) await ui.follow(name);
  await expect(ui.field('Queue')).toHaveValue('payments');
  await expect(ui.row('declined')).toHaveCount(5);

  await ui.submit('Replay selected', { 'Select payments-0': true, 'Select payments-3': true });
  await ui.save('Replay');
  await ui.expectToast('2 dead letters replayed');
  await expect(ui.row('declined')).toHaveCount(3);
  await ui.expectAccessible();
  await ui.submit('Delete selected', { 'Select all on this page': true });
  await ui.confirm('Delete selected', 'delete');
  await expect(ui.main).toContainText('No dead jobs match');
});

test('timers open on the queues that have some @long', async ({ ui, tenant }) => {
  await tenant.push('a-first');
  const timer = (queue: string) => ({
    op: 'schedule',
    queue,
    timerKey: 'k',
    delayMs: 1e7,
    txn: queue,
    payload: 'MQ==',
  });
  await tenant.api('POST', '/timers', { operations: [timer('later')] });
  await ui.open('timers');
  await expect(ui.field('Queue')).toHaveValue('later');
  await tenant.api('POST', '/timers', { operations: [timer('much-later')] });
  await ui.open('timers');
  await expect(ui.row('later')).toHaveText(['later1', 'much-later1']);
});

test('the list loads previews only, and Back keeps the page @long', async ({ ui, tenant }) => {
  await pushOrders(tenant, 0, 120);
  await tenant.api('POST', '/push', { items: [{ ...order(120), payload: 'x'.repeat(1_000_000) }] });
  const list = ui.page.waitForResponse(/api\/v1\/messages\?/);
  await ui.open('messages', { queue: 'orders' });
  expect((await (await list).body()).length).toBeLessThan(100_000);
  await expect(ui.row('order-120')).toContainText('976.6 KiB');
  for (const last of ['order-71', 'order-21']) {
    await expect(ui.row(last)).toBeVisible();
    await ui.click('Next');
  }
  for (const back of [() => ui.page.goBack(), () => ui.follow('Jobs')]) {
    await ui.follow('order-20');
    await ui.expectTitle('Job');
    await back();
    await expect(ui.main).toContainText('Page 3');
  }
});

test("a threshold selects its webhook's alert @long", async ({ ui, tenant, server }) => {
  await ui.open('webhooks');
  await ui.click('New webhook');
  const fields = { 'key.expiring': false, 'Backlog age': '5m', 'Dead letters': '0' };
  await ui.submit('Save', { URL: 'https://localhost:1/hook', ...fields });
  await ui.take('Secret');
  expect(await server.admin('GET', `/clusters/${tenant.slug}/webhooks`)).toMatchObject({
    items: [
      {
        events: expect.arrayContaining(['alert.lag', 'alert.dead_letters']),
        thresholds: { lag_seconds: 300, dead_letters: 0 },
      },
    ],
  });
});

test("an operator sees all teams' backlogs, the largest first", async ({ operator: ui, tenant }) => {
  await tenant.push('small', 2);
  await tenant.push('large', 5);
  await tenant.consume('large', 'billing', 1, 'card declined');
  await ui.open('admin/findings');
  await ui.follow('Backlogs', ui.tabs);
  await ui.submit('Filter', { Tenant: 'nobody' });
  await ui.expectError('Tenant not found');
  await ui.submit('Filter', { Tenant: tenant.slug });
  const cells = (queue: string) => ui.row(queue).getByRole('cell');
  const large = [/./, 'large', '4', /for billing/, '0', '1', /./];
  await expect(cells('large')).toHaveText(large, { timeout: 120_000 });
  await expect(ui.row(tenant.slug)).toHaveText([/large/, /small/]);
  await ui.expectUsableEverywhere();
  await ui.follow('large');
  await ui.expectTitle('large');
  await expect(ui.row('card declined')).toBeVisible();
});
