// Each test reads a forecast on the screen, applies the change, and compares.
import { expect, test, type Tenant } from './support/fixtures';
import type { Server } from './support/server';

// Tokens hardly refill, so the counts do not depend on the speed of the machine.
const messages = (burst: number) => ({ max_msgs_per_sec: 0.001, msgs_burst: burst });

async function assignPlan(server: Server, { slug }: Tenant, plan: object) {
  await server.admin('POST', '/plans', { code: slug, ...plan });
  await server.admin('PUT', `/clusters/${slug}/plan`, { plan: slug });
}

/** Pushes 20 messages one by one while a worker consumes them, and returns how many were refused. */
async function pushAndConsume(tenant: Tenant) {
  let refused = 0;
  for (let i = 0; i < 20; i++) {
    const push = tenant.api('POST', '/push', { items: [{ queue: 'orders', payload: i }] });
    const [result] = await Promise.allSettled([push]);
    if (result.status === 'rejected') refused++;
    else await tenant.consume('orders', 'workers', 1);
  }
  return refused;
}

test('a larger plan is not said to suffice if the deliveries would exhaust it', async ({
  operator: ui,
  tenant,
  server,
}) => {
  await assignPlan(server, tenant, { limits: messages(10) });
  expect(await pushAndConsume(tenant)).toBe(15);
  await ui.open('admin/clusters/detail', { id: tenant.slug });

  await ui.submit('Preview change', { 'Message rate': '0.001', 'Message burst': '30' });
  await expect(ui.dialog).toContainText('the cluster would still be restricted');
  await expect(ui.dialog).toContainText('5 requests refused (now 15)');
  await ui.click('Cancel');

  await ui.submit('Preview change', { 'Message rate': '0.001', 'Message burst': '40' });
  await expect(ui.dialog).toContainText('would no longer refuse anything');
});

test('a preview lists a cluster that would be at its limit', async ({ operator: ui, tenant, server }) => {
  await assignPlan(server, tenant, { limits: { max_queues: 5 } });
  await tenant.push('orders');
  await ui.open('admin/clusters/detail', { id: tenant.slug, limit: 'queues' });
  await ui.submit('Preview change', { Queues: '1' });
  await expect(ui.dialog).toContainText('this would restrict 1 of 1 cluster');
  await expect(ui.dialog).toContainText('At the limit');
  await ui.save('Save overrides');
  await expect(tenant.push('invoices')).rejects.toThrow('quota_exceeded');
});

test("a review counts what the plan's ceiling deletes, and other options leave retention off", async ({
  ui,
  tenant,
  server,
}) => {
  const queue = '/resources/queues/orders';
  await tenant.push('orders', 5);
  await expect
    .poll(() => tenant.api('GET', `${queue}/retention-preview?maxWaitTimeSeconds=1`))
    .toMatchObject({ messages: 5 });
  await assignPlan(server, tenant, { limits: { max_retention_seconds: 1 }, unbounded_retention: 'ceiling' });

  await ui.open('queues/detail', { queue: 'orders', tab: 'options' });
  await ui.submit('Review changes', { 'Retry limit': '7' });
  await expect(ui.dialog).toContainText('1 option');
  await ui.save('Save options');
  expect(await tenant.api('GET', queue)).toMatchObject({ options: { retryLimit: 7, retentionEnabled: false } });

  await ui.submit('Review changes', { 'Completed retention': '1s' });
  await expect(ui.dialog).toContainText('Saving permanently deletes 5 stored messages');
  await expect(ui.dialog).toContainText('Your plan also sets the retention to 1 s');
  await ui.save('Save options');
  await expect.poll(() => tenant.api('GET', `${queue}/depth`), { timeout: 180_000 }).toMatchObject({ pending: 0 });
});

test('a seek names the backlog that it leaves', async ({ ui, tenant }) => {
  await tenant.push('orders', 4);
  await tenant.consume('orders', 'billing', 4);
  await ui.open('groups');
  await ui.follow('billing');
  await ui.click('Seek all partitions');
  await ui.fill({ Time: '2020-01-01T00:00' });
  await expect(ui.dialog).toContainText('A backlog of 4 jobs afterwards (now 0)');
  await ui.save('Seek');
  await expect(ui.stat('Backlog')).toHaveText('4');

  await ui.click('Seek all partitions');
  await ui.fill({ Time: '2099-01-01T00:00' });
  await expect(ui.dialog).toContainText('A backlog of 0 jobs afterwards (now 4)');
  await expect(ui.dialog).toContainText('receives every message that is pushed from now on');
  await ui.save('Seek');
  await expect(ui.stat('Backlog')).toHaveText('0');
});

test('the details of a refusal name the rate or the burst', async ({ ui, tenant, server }) => {
  await assignPlan(server, tenant, { limits: messages(10) });
  await expect(tenant.push('orders', 11)).rejects.toThrow('batch_exceeds_burst');
  await tenant.push('orders', 8);
  await expect(tenant.push('orders', 8)).rejects.toThrow('rate_limited');
  await ui.open('usage');
  const details = ui.main.locator('#refusals');

  await details.getByRole('link', { name: 'Message burst limit' }).click();
  await expect(details).toContainText(/Limit\s*Message burst: 10\s*Size of the request\s*11/);
  await details.getByRole('link', { name: 'Message rate limit' }).click();
  await expect(details).toContainText(/Limit\s*Message rate: 0.001\/s\s*Retry after/);
  await expect(details).not.toContainText('Usage');
});
