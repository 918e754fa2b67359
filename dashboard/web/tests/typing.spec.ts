import { expect, password, startSession, test } from './support/fixtures';
import { Dashboard } from './support/dashboard';

test('a retention is read with its unit, and the review counts what it deletes', async ({ ui, tenant }) => {
  await tenant.push('orders', 5);
  await tenant.consume('orders', 'billing', 2);
  await ui.open('queues/detail', { queue: 'orders', tab: 'options' });
  await ui.field('Retention').fill('7 d');
  await expect(ui.field('Retention')).toHaveAccessibleDescription(/^= 7 days/);

  await ui.submit('Review changes', { 'Retry limit': '1,5' });
  await ui.expectError('Retry limit: "1,5" is ambiguous');
  await expect(ui.field('Retry limit')).toBeFocused();
  await ui.expectAccessible();

  await ui.submit('Review changes', { 'Retry limit': '10k' });
  await expect(ui.dialog).toContainText('No stored message would be deleted now.');
  await ui.save('Save options');
  expect(await tenant.api('GET', '/resources/queues/orders')).toMatchObject({
    options: { retentionEnabled: true, retentionSeconds: 7 * 86400, retryLimit: 10_000 },
  });

  await expect(async () => {
    await ui.page.reload();
    await ui.submit('Review changes', { Retention: '1' });
    await expect(ui.dialog).toContainText('1 second');
    expect(await ui.dialog.innerText()).toContain('deletes 5 stored messages. Not yet consumed by every group: 3.');
  }).toPass();
});

test('limits take separators and units', async ({ operator: ui, server }) => {
  await server.admin('POST', '/plans', { code: 'typed' });
  await ui.open('admin/plans/detail', { id: 'typed' });
  for (const [text, understood] of Object.entries({ '5 GB': '5,000,000,000', '5 gib': '5,368,709,120' })) {
    await ui.field('Storage').fill(text);
    await expect(ui.field('Storage')).toHaveAccessibleDescription(new RegExp(`^= ${understood} bytes`));
  }
  await ui.submit('Review changes', { Queues: '1 000', Storage: '1.1 GiB', Retention: '7 days' });
  await ui.save('Save plan');
  expect(await server.admin('GET', '/plans/typed')).toMatchObject({
    limits: { max_queues: 1000, max_retained_bytes: 1_181_116_006, max_retention_seconds: 7 * 86400 },
  });
});

test('a pasted space makes no second queue, and a name that has one is quoted', async ({ ui, tenant }) => {
  await tenant.push('orders');
  await ui.open('messages');
  await ui.click('Push message');
  await ui.save('Push', { Queue: 'orders ' });
  expect(await tenant.api('GET', '/resources/queues')).toMatchObject({ queues: [{ name: 'orders' }] });

  await tenant.push('orders ');
  await ui.go('Queues');
  await ui.follow('"orders "');
  await ui.click('Push message');
  await ui.save('Push');
  expect(await tenant.api('GET', '/resources/queues/orders%20')).toMatchObject({ totals: { total: 2 } });
  await ui.click('Delete');
  await ui.confirm('Delete queue', '"orders "');
  expect(await tenant.api('GET', '/resources/queues')).toMatchObject({ queues: [{ name: 'orders' }] });
});

test('a link holds the same instants in every time zone', async ({ browser, server, tenant }) => {
  async function visit(timezoneId: string, url: string) {
    const ui = new Dashboard(await (await browser.newContext({ timezoneId })).newPage());
    await startSession(ui, server, tenant.email, password);
    await ui.page.goto(url);
    return ui;
  }
  const tokyo = await visit('Asia/Tokyo', '/dashboard/messages');
  await tokyo.fill({ From: '2025-11-02T15:30' });
  await expect(tokyo.page).toHaveURL(/from=2025-11-02T06%3A30%3A00.000Z/);

  // 01:30 occurs twice in New York on that day, and the link means the second.
  const newYork = await visit('America/New_York', tokyo.page.url());
  await expect(newYork.field('From')).toHaveValue('2025-11-02T01:30');
  await newYork.fill({ Queue: 'orders' });
  await expect(newYork.page).toHaveURL(/from=2025-11-02T06%3A30%3A00.000Z.*queue=orders/);
  await Promise.all([tokyo, newYork].map((ui) => ui.page.context().close()));
});
