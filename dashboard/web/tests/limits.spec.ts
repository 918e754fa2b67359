import type { Route } from '@playwright/test';
import type { Dashboard } from './support/dashboard';
import { expect, password, startSession, test, type Tenant } from './support/fixtures';
import { sql, type Server } from './support/server';

// Tokens hardly refill, so the counts do not depend on the speed of the machine.
const tenMessages = { max_msgs_per_sec: 0.001, msgs_burst: 10 };

async function assignPlan(server: Server, { slug }: Tenant, limits: object, plan: object = {}) {
  await server.admin('POST', '/plans', { code: slug, limits, ...plan });
  await server.admin('PUT', `/clusters/${slug}/plan`, { plan: slug });
}

/** Pushes single messages, and returns how many were refused. */
async function pushEach(tenant: Tenant, count: number, payload = 'x') {
  const push = () => tenant.api('POST', '/push', { items: [{ queue: 'orders', payload }] });
  const results = await Promise.allSettled(Array.from({ length: count }, push));
  return results.filter((result) => result.status === 'rejected').length;
}

const notices = (ui: Dashboard) => ui.main.locator('.notice');

test('a late suggestion fills no field', async ({ operator: ui, tenant, server }) => {
  await assignPlan(server, tenant, tenMessages);
  await pushEach(tenant, 40);
  const history = new Promise<Route>((resolve) => void ui.page.route('**/limits/msgs/history*', resolve, { times: 1 }));
  await ui.open('admin/clusters/detail', { id: tenant.slug });
  await ui.fill({ 'Message rate': '5' });
  await ui.field('Message burst').focus();
  await (await history).continue();
  await expect(ui.main.getByRole('button', { name: 'Use suggestion' })).toBeVisible();
  await ui.click('Preview change');
  await ui.save('Save overrides');
  const { overrides } = await server.admin<{ overrides: object }>('GET', `/clusters/${tenant.slug}`);
  expect(overrides).toEqual({ max_msgs_per_sec: 5 });
});

test('a typed limit stays while another operator saves it', async ({ operator: ui, tenant, server }) => {
  const overrides = `/clusters/${tenant.slug}/overrides`;
  await assignPlan(server, tenant, tenMessages);
  await ui.open('admin/clusters/detail', { id: tenant.slug, limit: 'msgs' });
  await ui.fill({ 'Message rate': '5' });
  await ui.field('Message burst').focus();
  await server.admin('PATCH', overrides, { max_msgs_per_sec: 8, msgs_burst: 80 });
  await expect(ui.field('Message burst')).toHaveValue('80');
  await expect(ui.field('Message rate')).toHaveValue('5');
  await ui.page.keyboard.type('50');
  await expect(ui.field('Message burst')).toHaveValue('50');

  await ui.click('Preview change');
  await expect(ui.dialog.getByLabel('Changes').locator('tbody tr')).toHaveText([/rate.*8\/s.*5\/s/, /burst.*80.*50/]);
  await ui.save('Save overrides');
  await server.admin('PATCH', overrides, { max_msgs_per_sec: 9 });
  await expect(ui.field('Message rate')).toHaveValue('9');
});

test('the byte rate is shown and typed with units', async ({ operator: ui, tenant, server }) => {
  await assignPlan(server, tenant, { max_bytes_per_sec: 1, bytes_burst: 4096 });
  expect(await pushEach(tenant, 10, 'x'.repeat(1022))).toBe(6);
  await ui.open('admin/clusters/detail', { id: tenant.slug });
  const limit = ui.limit('Byte rate');
  await expect(notices(ui)).toHaveText([/^Byte rate limit: .* smaller payloads/]);
  await expect(limit).toContainText('Burst 4 KiB');
  await expect(limit.locator('.chart')).toHaveAccessibleName(/The peak was \d+ KiB\/s.* above the limit of 1 B\/s/);
  await ui.click('Use suggestion');
  await expect(ui.field('Byte burst')).not.toHaveValue('');
  await ui.field('Byte rate').fill('2 MiB/s');
  await ui.field('Byte burst').fill('8MiB');
  await ui.click('Preview change');
  await ui.save('Save overrides');
  const { overrides } = await server.admin<{ overrides: object }>('GET', `/clusters/${tenant.slug}`);
  expect(overrides).toEqual({ max_bytes_per_sec: 2 << 20, bytes_burst: 8 << 20 });
});

test('an operator raises a limit beside its chart, and other overrides stay', async ({
  operator: ui,
  tenant,
  server,
}) => {
  const cluster = `/clusters/${tenant.slug}`;
  await assignPlan(server, tenant, tenMessages);
  expect(await pushEach(tenant, 40)).toBe(30);
  const { suggested } = await server.admin<{ suggested: { rate: number; burst: number } }>(
    'GET',
    `${cluster}/limits/msgs/history`,
  );

  await ui.open('admin/clusters/detail', { id: tenant.slug });
  const limit = ui.limit('Message rate');
  await expect(notices(ui)).toHaveText([/^Message rate limit: .* push more slowly/]);
  await expect(limit.locator('.chart')).toHaveAccessibleName(/The peak was \d+\/s.* above the limit of 0.001\/s/);
  await expect(limit).toContainText(`Suggested: ${suggested.rate}/s, burst ${suggested.burst}`);
  await expect(limit).toContainText('Retries count as demand');
  await ui.click('Use suggestion');
  await expect(ui.field('Message burst')).toHaveValue(String(suggested.burst));
  await ui.expectUsableEverywhere();

  await test.step('an edit before the preview is kept, and one after it is not overwritten', async () => {
    await server.admin('PATCH', `${cluster}/overrides`, { max_queues: 7 });
    await ui.click('Preview change');
    await expect(ui.dialog.getByLabel('Changes').locator('tbody tr')).toHaveText([/^Message rate/, /^Message burst/]);
    await expect(ui.row('None refused (now 30)')).toBeVisible();
    await server.admin('PATCH', `${cluster}/overrides`, { max_timers: 8 });
    await ui.click('Save overrides');
    await ui.expectError('Someone else has changed this');
    await ui.click('Cancel');
  });

  await ui.click('Preview change');
  await ui.save('Save overrides');
  const { overrides } = await server.admin<{ overrides: object }>('GET', cluster);
  expect(overrides).toEqual({
    max_msgs_per_sec: suggested.rate,
    msgs_burst: suggested.burst,
    max_queues: 7,
    max_timers: 8,
  });
  await expect(limit).toContainText('The current limit would have refused nothing in the last hour');

  await test.step('a limit without a chart is changed in the same way, also from the tenant’s page', async () => {
    await ui.open('usage', { cluster: tenant.slug, limit: 'queues' });
    await ui.submit('Preview change', { Queues: '' });
    await ui.save('Save overrides');
    await expect(ui.limit('Queues')).toContainText('Unlimited');
  });
});

test('a chart is read by keyboard, and only an open day is loaded', async ({ ui, page, tenant, server }) => {
  await assignPlan(server, tenant, { ...tenMessages, max_req_per_sec: 1000 });
  await pushEach(tenant, 3);
  const days: string[] = [];
  let polls = 0;
  page.on('request', (request) => {
    const { pathname, search } = new URL(request.url());
    if (search.includes('window=24h') && pathname.startsWith('/api/')) days.push(pathname);
    if (pathname === '/api/console/limits') polls++;
  });
  await page.clock.install();
  await ui.open('usage');
  const limit = ui.limit('Message rate');
  await expect(limit).toContainText(/Peak [1-3]\/s/);
  await limit.getByRole('button').press('Enter');
  await ui.follow('24 h');
  const chart = limit.getByRole('img', { name: 'Message rate in the last 24 hours' });
  await expect(chart.locator('.uplot')).toHaveAttribute('data-minutes', '1440');

  const spoken = limit.locator('[aria-live]');
  await chart.press('Home');
  await expect(spoken).toHaveText(
    /^\d\d:\d\d: Busiest second 0\/s, Average 0\/s, Excess 0\/s, Current limit 0.001\/s$/,
  );
  await chart.press('End');
  if ((await spoken.textContent())?.includes('Busiest second 0/s')) await chart.press('ArrowLeft'); // a new step has begun
  await expect(spoken).toContainText(/Busiest second [1-3]\/s/);
  await expect(chart.locator('.u-legend')).toContainText(/Busiest second[1-3]\/s/);

  const before = polls;
  await page.clock.fastForward('01:00');
  await expect.poll(() => polls).toBeGreaterThan(before + 1);
  expect(days).toEqual(['/api/console/limits/msgs/history']);
});

test('each limit links to its own refusals', async ({ ui, operator, tenant, server }) => {
  await assignPlan(server, tenant, { ...tenMessages, max_payload_bytes: 20 });
  expect(await pushEach(tenant, 1, 'x'.repeat(30))).toBe(1);
  expect(await pushEach(tenant, 20)).toBe(10);
  await ui.open('usage');
  await operator.open('admin/clusters/detail', { id: tenant.slug });
  for (const user of [ui, operator]) {
    await user.limit('Payload size').getByRole('link', { name: 'Last refused' }).click();
    await expect(user.row('POST /api/v1/push')).toHaveText([/^Payload size limit/]);
    await expect(user.row('POST /api/v1/push')).toBeInViewport();
    await user.fill({ 'Refused by': ['queues'] });
    await expect(user.main).toContainText('No refusals by this limit');
    await user.fill({ 'Refused by': [''] });
    await expect(user.row('POST /api/v1/push').first()).toContainText('Message rate limit');
  }
});

test('a tenant is led to the plans that it may choose, or else to support', async ({ ui, page, tenant, server }) => {
  const larger = `${tenant.slug}-large`;
  await page.route('**/auth/config', async (route) => {
    const options = (await (await route.fetch()).json()) as object;
    await route.fulfill({ json: { ...options, support_url: 'https://help.example' } });
  });
  await assignPlan(server, tenant, { ...tenMessages, max_queues: 5 }, { self_service: true });
  await server.admin('POST', '/plans', {
    code: larger,
    self_service: true,
    limits: { max_msgs_per_sec: 500, max_queues: 5 },
  });
  try {
    await expect(tenant.push('orders', 11)).rejects.toThrow('batch_exceeds_burst');
    await ui.open('usage');
    await expect(notices(ui)).toHaveText([/A batch is larger than the burst. Send at most 10 at once/]);
    await expect(ui.limit('Message rate')).toContainText(`500/s on the plan ${larger}`);
    await expect(ui.main.getByRole('button', { name: 'Preview change' })).toHaveCount(0);
    await ui.follow('Compare plans');
    await expect(ui.row(larger)).toContainText('Choose plan');

    const support = ui.main.getByRole('link', { name: 'Contact support' });
    await ui.open('usage', { limit: 'queues' });
    await expect(ui.limit('Queues')).toContainText('No plan that you can choose allows more');
    await expect(support).toHaveAttribute('href', 'https://help.example');

    const email = `viewer@${tenant.slug}.test`;
    await server.admin('POST', '/users', { email, password, tenant: tenant.slug });
    await server.admin('POST', `/clusters/${tenant.slug}/members`, { email, role: 'viewer' });
    await startSession(ui, server, email, password);
    await ui.open('usage', { limit: 'msgs' });
    await expect(ui.limit('Message rate').locator('.chart')).toBeVisible();
    await expect(ui.limit('Message rate')).toContainText('Ask the operator, or an owner');
    await expect(support).toBeVisible();
  } finally {
    // Other tests share the server, and expect no self-service plan.
    for (const code of [tenant.slug, larger]) await server.admin('PATCH', `/plans/${code}`, { self_service: false });
  }
});

test('full storage comes first, with its history and advice for a queue that nobody reads', async ({
  ui,
  tenant,
  server,
}) => {
  await assignPlan(server, tenant, { max_retained_bytes: 1024 });
  await server.admin('PATCH', `/tenants/${tenant.slug}`, { time_zone: 'Asia/Kolkata' }); // its hours start at half past
  expect(await pushEach(tenant, 1, 'x'.repeat(1022))).toBe(0);
  await expect.poll(() => pushEach(tenant, 1)).toBe(1);
  sql(
    server,
    `SELECT queengate.add_usage('${tenant.slug}', 1, json_agg(json_build_object('cluster', id, 'key', uuid(repeat('0', 32)), 'op', 'storage',
      'minute', now() - interval '5 hours', 'n', ARRAY[0, 0, 0, 0, 0, 0, 0, 0, 4096]))) FROM queengate.clusters WHERE slug = '${tenant.slug}'`,
  );
  const advice =
    /Pushes are refused: the storage quota is full.*et or shorten the completed retention, or delete messages/;
  await ui.open('');
  const line = ui.main.locator('.findings').getByRole('link', { name: /storage/i });
  await expect(line).toHaveText([advice]);
  await line.click();
  await expect(notices(ui)).toHaveText([advice]);
  await expect(notices(ui)).toBeInViewport();

  const limit = ui.limit('Storage');
  await expect(limit.locator('.chart')).toHaveAccessibleName(/last hour. The peak was 1 KiB/);
  await ui.follow('24 h');
  await expect(limit.locator('.chart')).toHaveAccessibleName(/The peak was 4 KiB.* above the limit of 1 KiB/);
  await expect(limit).toContainText('1 KiB that no consumer group reads, so consume or clear them');
  await expect(limit.getByRole('button', { name: 'Set retention' })).toHaveCount(0);
  await ui.expectUsableEverywhere();
  await ui.follow("Open the queue's options");
  await expect(ui.field('Retention')).toBeVisible();
});

test('a refusal that a retry cannot cure comes before more frequent ones', async ({ ui, tenant, server }) => {
  await assignPlan(server, tenant, { max_msgs_per_sec: 0.001, msgs_burst: 2, max_payload_bytes: 1024 });
  expect(await pushEach(tenant, 1, 'x'.repeat(2000))).toBe(1);
  expect(await pushEach(tenant, 6)).toBeGreaterThan(2);
  await ui.open('');
  const lines = ui.main.locator('.findings').getByRole('link', { name: /refused/ });
  await expect(lines).toHaveText([/Payload size/, /Message rate/]);
  await ui.open('usage', { refused_by: 'payload' });
  await expect(ui.main.locator('#refusals')).toBeInViewport();
  await expect(notices(ui)).toHaveText([/Payload size/, /Message rate/]);
});

test('the plan form names contradicting limits by their labels', async ({ operator: ui, tenant, server }) => {
  const contradiction = { 'Message rate': '10', 'Message burst': '20', 'Batch size': '500' };
  const error = /^\s*Batch size 500 exceeds Message burst 20: a legal batch could never pass/;
  await ui.open('admin/plans/detail');
  await ui.submit('Create plan', { Code: tenant.slug, ...contradiction });
  await ui.expectError(error);
  await expect(ui.field('Batch size')).toBeFocused();

  await server.admin('POST', '/plans', { code: tenant.slug });
  await ui.open('admin/plans/detail', { id: tenant.slug });
  await ui.submit('Review changes', contradiction);
  await ui.expectError(error);
  await expect(ui.field('Batch size')).toBeFocused();
});
