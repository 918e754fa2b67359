// A message reports what the server did.
import { TOTP } from 'otpauth';
import type { Dashboard } from './support/dashboard';
import { expect, password, startSession, test, type Tenant } from './support/fixtures';
import { interceptSave } from './support/saves';

async function deadLetters(tenant: Tenant, count: number, ...groups: string[]) {
  await tenant.push('orders', count);
  for (const group of groups) await tenant.consume('orders', group, count, 'card declined');
}

async function loseResponse(ui: Dashboard, button: string) {
  await interceptSave(ui, { lose: true });
  await ui.click(button);
  await ui.expectError('did not respond');
}

async function repeatAfterLostResponse(ui: Dashboard, button: string, before?: () => Promise<unknown>) {
  await loseResponse(ui, button);
  await before?.();
  await ui.save(button);
}

const stored = async ({ api }: Tenant) =>
  (await api<{ totals: { total: number } }>('GET', '/resources/queues/orders')).totals.total;

test('a replay shows only for its group', async ({ ui, tenant }) => {
  await deadLetters(tenant, 1, 'billing', 'mail');
  await ui.open('dead-letters', { queue: 'orders' });
  await ui.act('Replay', ui.row('for billing'));
  await ui.open('messages', { q: 'orders-0' });
  await expect(ui.main).toContainText('Search complete');
  await expect(ui.row('for mail')).toHaveText([/Dead.*Failed/]);
  await ui.follow('orders-0', ui.row('for mail'));
  await expect(ui.main).toContainText('Replayed for billing on');
  await ui.follow('Its copy is waiting');
  await expect(ui.main).toContainText('dlq:');
  await expect(ui.main.getByLabel('Consumer groups').locator('tbody tr')).toHaveText([/^billing.*Waiting/]);
});

test('replaying all dead letters of a deleted group fails, and says why', async ({ ui, tenant }) => {
  await deadLetters(tenant, 3, 'gone');
  await tenant.api('DELETE', '/consumer-groups/gone/queues/orders');
  await ui.open('dead-letters', { queue: 'orders' });
  await ui.act('Replay all');
  await expect(ui.row('0 of 3 replayed')).toContainText(/Failed.*consumer group that no longer reads this queue/);
});

test('a replay that has ended is not reported as stopped', async ({ ui, tenant, server }) => {
  await deadLetters(tenant, 1, 'billing');
  await tenant.api('POST', '/dlq/redrive', { queue: 'orders' });
  await expect.poll(() => tenant.api('GET', '/dlq/redrive')).toMatchObject({ redrives: [{ state: 'done' }] });
  // The page sees the replay as it was just before its end.
  await ui.page.route(`${server.gateway_url}/api/v1/dlq/redrive?*`, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, body: (await response.text()).replace('"state":"done"', '"state":"running"') });
  });
  await ui.open('dead-letters', { queue: 'orders' });
  await ui.click('Stop replay');
  await ui.click('Stop replay');
  await ui.expectError('The replay had already ended');
  await ui.page.unrouteAll({ behavior: 'wait' });
});

test('a deletion counts only the dead letters that it has deleted', async ({ ui, tenant }) => {
  await deadLetters(tenant, 3, 'billing');
  await ui.open('dead-letters', { queue: 'orders' });
  await ui.fill({ 'Select all on this page': true });
  await ui.click('Delete selected');
  const { messages } = await tenant.api<{ messages: [{ id: string }] }>('GET', '/dlq?queue=orders');
  await tenant.api('POST', `/dlq/${messages[0].id}/replay`);
  await ui.confirm('Delete selected', 'delete');
  await ui.expectToast('2 dead letters deleted; 1 had been replayed or deleted before');
});

test('the deletion of a queue names the schedules that would create it again', async ({ ui, tenant }) => {
  await tenant.push('orders');
  for (const [name, queue] of Object.entries({ nightly: 'orders', other: 'reports' }))
    await tenant.api('PUT', `/schedules/${name}`, { queue, cron: '0 12 29 2 *', payload: 1 });
  await ui.open('queues/detail', { queue: 'orders' });
  await ui.click('Delete');
  await expect(ui.dialog).toContainText('The next push of the schedule nightly creates this queue again');
  await ui.confirm('Delete queue', 'orders');
});

test('"Replay all" runs once if it is pressed again after a lost response', async ({ ui, tenant }) => {
  await deadLetters(tenant, 3, 'billing');
  const redrives = () => tenant.api('GET', '/dlq/redrive');
  const one = { redrives: [{ state: 'done', progress: { moved: 1 } }] };
  await ui.open('dead-letters', { queue: 'orders' });
  await ui.click('Replay all');
  await ui.fill({ 'At most': '1' });
  await expect(ui.dialog).toContainText('Affects1 dead letter');
  await repeatAfterLostResponse(ui, 'Replay all', async () => {
    await expect.poll(redrives).toMatchObject(one);
    await tenant.consume('orders', 'billing', 1, 'declined again');
  });
  expect(await redrives()).toMatchObject(one);
});

test('a push and a run are stored once if they are repeated after a lost response', async ({ ui, tenant }) => {
  await tenant.push('orders');
  await ui.open('queues/detail', { queue: 'orders' });
  await ui.click('Push message');
  await repeatAfterLostResponse(ui, 'Push');
  await ui.expectToast('Message queued');
  expect(await stored(tenant)).toBe(2);

  await test.step('another dialog or another payload is a new push', async () => {
    await ui.click('Push message');
    await repeatAfterLostResponse(ui, 'Push', () => ui.fill({ Payload: '2' }));
    expect(await stored(tenant)).toBe(4);
  });

  await tenant.api('PUT', '/schedules/leap', { queue: 'orders', cron: '0 12 29 2 *', payload: 1 });
  await ui.open('schedules');
  await ui.click('Run now');
  await repeatAfterLostResponse(ui, 'Run now');
  expect(await stored(tenant)).toBe(5);
  await ui.act('Run now');
  expect(await stored(tenant)).toBe(6);
});

test('"Seek" and "Clear" cannot be pressed again after a lost response', async ({ ui, tenant }) => {
  await tenant.push('orders', 2);
  await tenant.consume('orders', 'billing', 1);
  await tenant.api('POST', '/ephemeral/push', { queue: 'orders', messages: [{ payload: 1 }] });
  const typed = { 'Type “orders” to confirm': 'orders' };
  for (const [page, opener, button, fields] of [
    ['groups/detail', 'Seek all partitions', 'Seek', { 'Move to': ['end'] as [string] }],
    ['queues/detail', 'Clear', 'Clear queue', typed],
    ['ephemeral/detail', 'Clear', 'Clear queue', typed],
  ] as const) {
    await ui.open(page, { queue: 'orders', group: 'billing' });
    await ui.click(opener);
    await ui.fill(fields);
    await loseResponse(ui, button);
    await expect(ui.dialog).toContainText('A repeat would also affect newer messages');
    await expect(ui.dialog.getByRole('button', { name: button })).toBeDisabled();
  }
});

test('a seek does not create a deleted group again', async ({ ui, tenant }) => {
  await tenant.push('orders');
  await tenant.consume('orders', 'billing', 1);
  await ui.open('groups/detail', { queue: 'orders', group: 'billing' });
  await ui.click('Seek all partitions');
  await tenant.api('DELETE', '/consumer-groups/billing/queues/orders');
  await ui.submit('Seek', { 'Move to': ['end'] });
  await ui.expectError('no longer reads the queue');
  expect(await tenant.api('GET', '/consumer-groups')).toEqual([]);
});

test('a refused repeat says that the first attempt may have succeeded', async ({ ui }) => {
  await ui.open('account');
  await ui.click('Turn on');
  await ui.submit('Continue', { 'Current password': password });
  const totp = new TOTP({ secret: await ui.field('Secret').innerText() });
  await ui.fill({ 'Authentication code': totp.generate() });
  await loseResponse(ui, 'Turn on');
  await ui.expectError('Recovery codes may have been created but not shown');
  await ui.click('Turn on');
  await ui.expectError(/earlier attempt may have succeeded.*already used/);
});

test('closing the account names a cluster that was created while the dialog was open', async ({
  ui,
  tenant,
  server,
}) => {
  await ui.open('organization');
  await ui.click('Close account');
  await server.admin('POST', '/clusters', { tenant: tenant.slug, slug: `${tenant.slug}-new`, plan: 'no-limits' });
  await expect(ui.dialog).toContainText(`${tenant.slug}-newAffects2 clusters`);
});

test("a viewer's search says that it leaves errors out", async ({ visitor: ui, tenant, server }) => {
  await deadLetters(tenant, 1, 'billing');
  const email = `viewer@${tenant.slug}.test`;
  await server.admin('POST', '/users', { email, tenant: tenant.slug, password });
  await server.admin('POST', `/clusters/${tenant.slug}/members`, { email, role: 'viewer' });
  await startSession(ui, server, email, password);
  for (const q of ['declined', 'withheld']) {
    await ui.open('messages', { q });
    await expect(ui.main).toContainText('Payloads and errors are not searched');
    await expect(ui.main).toContainText('No job found');
  }
});
