// Takes docs/images/limits.png, and checks that its suggestion is right.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, Tenant, test } from '../tests/support/fixtures';
import { client, repository } from '../tests/support/server';

const limit = 100;
const pushedPerSecond = 70;
const batch = 5;

/** Runs a producer and a consumer until they are stopped. */
function startTraffic(tenant: Tenant) {
  const counts = { pushes: 0, refused: 0 };
  const items = Array.from({ length: batch }, (_, order) => ({ queue: 'orders', payload: { order } }));
  let consumed: Promise<unknown> = Promise.resolve();
  async function push() {
    const [result] = await Promise.allSettled([tenant.api('POST', '/push', { items })]);
    counts.pushes++;
    if (result.status === 'rejected') counts.refused++;
    else consumed = consumed.then(() => tenant.consume('orders', 'workers', batch));
  }
  const producer = setInterval(() => void push(), (1000 * batch) / pushedPerSecond);
  return { counts, stop: () => clearInterval(producer) };
}

test('a throttled cluster', async ({ operator: ui, server }) => {
  await server.admin('POST', '/plans', { code: 'team', limits: { max_msgs_per_sec: limit, max_req_per_sec: 100 } });
  const { api_key } = await server.admin<{ api_key: string }>('POST', '/bootstrap', {
    tenant_slug: 'acme',
    plan: 'team',
  });
  const tenant = new Tenant('acme', '', client(`${server.gateway_url}/api/v1`, api_key));
  await expect(() => tenant.api('GET', '/resources/queues')).toPass();

  const earlierHour = {
    dsn: server.postgres_dsn,
    cluster: 'acme',
    limit,
    rate: pushedPerSecond,
    until: Date.now(),
  };
  const { counts, stop } = startTraffic(tenant);
  try {
    const flags = Object.entries(earlierHour).map(([name, value]) => `-${name}=${value}`);
    await promisify(execFile)('go', ['run', './test/pictures', ...flags], { cwd: repository });
    await expect.poll(() => counts.refused, { timeout: 120_000 }).toBeGreaterThan(100);

    await ui.page.setViewportSize({ width: 1366, height: 800 });
    await ui.open('admin/clusters/detail', { id: 'acme' });
    await expect(ui.limit('Message rate')).toContainText('Suggested');
    await expect(ui.limit('Message rate').locator('.demand .uplot')).toBeVisible();
    await ui.click('Use suggestion');
    await ui.page.screenshot({ path: join(repository, 'docs/images/limits.png') });

    await ui.click('Preview change');
    await ui.save('Save overrides');
    const afterPushes = async (more: number) => {
      const target = counts.pushes + more;
      await expect.poll(() => counts.pushes, { timeout: 120_000 }).toBeGreaterThan(target);
      return counts.refused;
    };
    const whenRefilled = await afterPushes(200);
    expect(await afterPushes(400)).toBe(whenRefilled);
  } finally {
    stop();
  }
});
