// The states and counts that the dashboard shows must be true.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { test as base, expect } from './support/fixtures';
import { client, sql, withServer, type Server } from './support/server';

const settings = { QUEENGATE_WEBHOOKS_CHECK_INTERVAL: '500ms', QUEENGATE_WEBHOOKS_NETWORKS: '127.0.0.1/32' };

const test = base.extend<object, { server: Server }>({
  server: [
    ({}, use) =>
      withServer(settings, async (server) => {
        await server.admin('POST', '/plans', { code: 'no-limits', features: { timers: true } });
        await use(server);
      }),
    { scope: 'worker' },
  ],
});

test('the operator sees the worst findings of all clusters, and that there are more', async ({
  operator: ui,
  server,
}) => {
  await server.admin('POST', '/plans', { code: 'tiny', limits: { max_msgs_per_sec: 0.001, msgs_burst: 1 } });
  async function newCluster(slug: string) {
    const { api_key } = await server.admin<{ api_key: string }>('POST', '/bootstrap', {
      tenant_slug: slug,
      plan: 'tiny',
    });
    const api = client(`${server.gateway_url}/api/v1`, api_key);
    const push = (items: unknown = [{ queue: 'orders', payload: 1 }]) => api('POST', '/push', { items });
    await expect(push).toPass();
    return push;
  }
  for (let i = 0; i < 9; i++) {
    const push = await newCluster(`repaired-${i}`);
    await Promise.allSettled([push(), push(), push()]);
  }
  await server.admin('GET', '/refusals'); // saves them
  sql(server, "UPDATE queengate.refusals SET at = at - interval '1 minute'");
  const malformed = await newCluster('malformed');
  await expect(malformed(7)).rejects.toThrow('400');
  const throttled = await newCluster('throttled');
  await Promise.allSettled([throttled(), throttled(7), throttled(7)]);

  await ui.open('admin');
  const lines = ui.main.locator('.findings li');
  await expect(lines.first()).toHaveText('throttled: Message rate limit: 1 request refused');
  await expect(lines.nth(1)).toContainText(/^repaired-0: Message rate limit: 3 requests refused, the last one .* ago/);
  await ui.follow('There are more findings. Show all');
  await expect(ui.row('Message rate limit')).toHaveCount(10);
  await expect(ui.main).not.toContainText('malformed');
  await ui.expectAccessible();
  await ui.follow('Message rate limit: 1 request refused');
  await expect(ui.limit('Message rate')).toContainText('Change this limit');
});

test('a skipped job and one whose dead letter was deleted are not shown as successes', async ({ ui, tenant }) => {
  await tenant.push('skipped');
  await tenant.api('GET', '/pop/queue/skipped?consumerGroup=late&subscriptionMode=new');
  await tenant.push('failed');
  await tenant.consume('failed', 'workers', 1, 'card declined');
  await tenant.api('DELETE', '/dlq?queue=failed');

  for (const id of ['skipped-0', 'failed-0']) {
    await ui.open('messages');
    await expect(ui.row(id).locator('.badge.neutral')).toHaveText('Finished');
    await ui.follow(id);
    await expect(ui.main).toContainText('Finished It was acknowledged, skipped or dropped');
    await expect(ui.main.locator('.badge.good')).toHaveCount(0);
    await expect(ui.main).not.toContainText('Completed');
  }
});

test('previews and search results show the payload without its headers', async ({ ui, tenant }) => {
  await tenant.api('POST', '/push', {
    items: [{ queue: 'orders', transactionId: 'order', payload: 42, headers: { source: 'shop' } }],
  });
  for (const params of [{}, { q: '42' }, { q: 'shop' }] as Record<string, string>[]) {
    await ui.open('messages', params);
    await expect(ui.main.locator('.two-lines code')).toHaveText(['42']);
  }
});

test('a webhook is failing until its receiver accepts an event', async ({ ui, tenant, server }) => {
  let status = 500;
  const receiver = createServer((_, response) => response.writeHead(status).end()).unref();
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/`;
  const hooks = `/clusters/${tenant.slug}/webhooks`;
  const { id } = await server.admin<{ id: string }>('POST', hooks, { url });
  await server.admin('POST', `${hooks}/${id}/test`);

  await ui.open('webhooks');
  await expect(ui.row(url).locator('[data-label=Status]')).toHaveText(/^Failing\s*HTTP 500$/);
  await ui.open('');
  await ui.main.getByRole('link', { name: /^The webhook \w{8} to 127.0.0.1:\d+ is failing/ }).click();
  await expect(ui.main).toContainText('has failed. The last one ended with: HTTP 500');

  status = 200;
  await server.admin('POST', `${hooks}/${id}/test`);
  await ui.open('webhooks');
  await expect(ui.row(url).locator('[data-label=Status]')).toHaveText('Active');
  receiver.close();
});

test('a failing webhook of the operator needs attention', async ({ operator: ui, server }) => {
  const { id } = await server.admin<{ id: string }>('POST', '/webhooks', { url: 'https://localhost:1/secret' });
  await server.admin('POST', `/webhooks/${id}/test`);
  await ui.open('admin');
  await ui.follow(`The operator webhook ${id.slice(0, 8)} to localhost:1 is failing`);
  await expect(ui.main).toContainText('has failed. The last one ended with');
  await server.admin('DELETE', `/webhooks/${id}`);
});

test('storage names the timers and dead letters that hold it, and when pushes resume', async ({
  ui,
  tenant,
  server,
}) => {
  const payload = btoa(JSON.stringify('x'.repeat(7000)));
  const timer = { op: 'schedule', queue: 'reminders', timerKey: 'k', txn: 'k', delayMs: 3_600_000, payload };
  await tenant.api('POST', '/timers', { operations: [timer] });
  await tenant.api('POST', '/push', { items: [{ queue: 'mail', payload: 'x'.repeat(1300) }] });
  await tenant.consume('mail', 'senders', 1, 'no such address');
  await server.admin('PATCH', `/clusters/${tenant.slug}`, { overrides: { max_retained_bytes: 10_240 } });

  await ui.open('limits', { limit: 'storage' });
  const limit = ui.limit('Storage');
  await expect(limit).toContainText(/Storage of reminders.*Timers and delayed jobs hold another 6.8\d* KiB/);
  await expect(limit).toContainText(/Storage of mail.*Dead letters hold another 1.3\d* KiB/);
  await expect(limit).toContainText(/dead letters, timers or unused.*pushes resume only at 90% \(9 KiB\)/);
});

test('the counts of refusals include those from before the last start', async ({ ui, tenant, server }) => {
  sql(
    server,
    `SELECT queengate.add_refusal_counts(jsonb_agg(jsonb_build_object('cluster_id', id, 'limit_name', 'batch', 'shadowed', false,
      'requests', 30, 'last_at', now() - interval '1 hour'))) FROM queengate.clusters WHERE slug = '${tenant.slug}'`,
  );
  await server.admin('PATCH', `/clusters/${tenant.slug}`, { overrides: { max_batch_items: 1 } });
  await expect(tenant.push('orders', 2)).rejects.toThrow('413');
  await ui.open('limits');
  await expect(ui.main.locator('#limit-batch [data-label=Refused] .badge')).toHaveText('31');
});
