import { expect, test } from './support/fixtures';
import { anyPort, client, freeAddress, start } from './support/server';

test('create, configure, push to, clear and delete a queue @smoke', async ({ ui, tenant }) => {
  await ui.open('queues');
  await expect(ui.main).toContainText('No queues yet');
  await ui.click('New queue');
  await ui.save('Create queue', { Name: 'jobs' });

  await ui.follow('Options');
  await ui.submit('Review changes', { 'Lease time': '45', 'Keep dead letters': false });
  await expect(ui.dialog.getByRole('cell')).toHaveText([
    'Lease time',
    '5 minutes',
    '45 seconds',
    'Keep dead letters',
    'On',
    'Off',
  ]);
  await tenant.api('POST', '/configure', { queue: 'jobs', options: { retryLimit: 9 } });
  await ui.save('Save options');
  expect(await tenant.api('GET', '/resources/queues/jobs')).toMatchObject({
    options: {
      leaseTime: 45,
      deadLetterQueue: false,
      dlqAfterMaxRetries: false,
      retryLimit: 9,
      retentionEnabled: true,
      completedRetentionSeconds: 3600,
    },
  });

  await tenant.push('jobs', 2);
  await ui.follow('Activity');
  await ui.click('Push message');
  await ui.submit('Push', { Payload: '{oops' });
  await ui.expectError('Invalid JSON');
  await expect(ui.field('Payload')).toBeFocused();
  await ui.save('Push', { Payload: '1', Partition: 'p0', 'Transaction ID': 'jobs-0' });
  await ui.expectToast('Duplicate');
  await expect(ui.stat('Stored')).toHaveText('2');
  await expect(ui.main.getByRole('img', { name: 'Backlog. Latest: Backlog 2, Running 0' })).toBeVisible();
  const widerBuckets = ui.page.waitForResponse(
    async (r) => r.url().includes('queue-ops') && ((await r.json()) as { bucketMinutes: number }).bucketMinutes > 1,
  );
  await ui.follow('24 h');
  await widerBuckets;

  await ui.click('Clear', ui.row('p0'));
  await ui.confirm('Clear partition', 'p0');
  await expect(ui.stat('Stored')).toHaveText('1');
  await ui.click('Clear');
  await ui.expectSummary({ Cluster: tenant.slug, Queue: 'jobs', Affects: '1 message, 0 dead letters, 0 delayed' });
  await ui.confirm('Clear queue', 'jobs');
  await expect(ui.stat('Stored')).toHaveText('0');
  await ui.click('Delete');
  await ui.confirm('Delete queue', 'jobs');
  await expect(ui.main).toContainText('No queues yet');
});

test('a payload is pushed, shown and copied without rounding', async ({ ui }) => {
  const payload = '{"id":12345678901234567890,"2":1.10,"data":[]}';
  await ui.open('messages');
  await ui.click('Push message');
  await ui.save('Push', { Queue: 'exact', Payload: payload, 'Transaction ID': 'big' });
  await ui.follow('big');
  await ui.page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await ui.click('Copy');
  await expect
    .poll(() => ui.page.evaluate(() => navigator.clipboard.readText()))
    .toBe('{\n  "id": 12345678901234567890,\n  "2": 1.10,\n  "data": []\n}');
  await ui.click('Push a copy');
  await ui.save('Push');
  await ui.click('Move to dead letters');
  await ui.save('Move to dead letters', { Reason: 'blocks the partition' });
  await ui.searchJobs();
  await expect(ui.row(payload)).toHaveCount(2);
  await ui.fill({ State: ['dead'] });
  await expect(ui.row(payload)).toHaveText([/^big/]);
});

test('10,000 partitions can be paged, sorted and searched, and the view is a link', async ({ ui, tenant }) => {
  await tenant.push('wide', 10_000);
  await ui.open('queues/detail', { queue: 'wide', tab: 'activity' });
  await ui.click('Partition');
  await ui.click('Next');
  await ui.page.reload();
  await expect(ui.main).toContainText('51–100 of 10,000');
  await expect(ui.row(/^p\d/)).toHaveCount(50);
  await expect(ui.row(/^p\d/).first().getByRole('link')).toHaveText('p9949');
  await ui.field('Search partitions').fill('p7777');
  await ui.follow('p7777');
  await expect(ui.row('wide')).toHaveText([/"order":7777/]);
});

test('seek and delete a consumer group', async ({ ui, tenant }) => {
  await tenant.push('orders', 3);
  await tenant.consume('orders', 'billing', 1);
  await ui.open('groups');
  await ui.follow('billing');
  await expect(ui.stat('Backlog')).toHaveText('2');
  await ui.click('Seek all partitions');
  await ui.save('Seek', { 'Move to': ['end'] });
  await expect(ui.stat('Backlog')).toHaveText('0');
  await ui.click('Seek', ui.row('p1'));
  await ui.save('Seek', { 'Move to': ['start'] });
  await expect(ui.stat('Backlog')).toHaveText('1');
  await ui.click('Seek all partitions');
  await ui.save('Seek', { Time: '2020-01-01T00:00' });
  await expect(ui.stat('Backlog')).toHaveText('3');
  await ui.click('Delete');
  await ui.confirm('Delete group', 'billing');
  await expect(ui.main).toContainText('No consumer groups yet');
});

test('set a retry backoff and see the partition wait', async ({ ui, tenant }) => {
  await tenant.push('orders', 1);
  await ui.open('queues');
  await ui.follow('orders');
  await ui.follow('Options');
  await ui.main.getByText('More options').click();
  await ui.submit('Review changes', {
    'First retry backoff': '1h',
    'Longest retry backoff': '2h',
    'Maximum deliveries': '5',
  });
  await ui.save('Save options');
  expect(await tenant.api('GET', '/resources/queues/orders')).toMatchObject({
    options: { retryBackoffMs: 3_600_000, retryBackoffMaxMs: 7_200_000, maxDeliveries: 5 },
  });

  const { messages } = await tenant.api<{ messages: object[] }>(
    'GET',
    '/pop/queue/orders?consumerGroup=billing&subscriptionMode=all&wait=true',
  );
  await tenant.api('POST', '/ack', { ...messages[0], status: 'failed' });
  await ui.open('groups');
  await ui.follow('billing');
  await expect(ui.row('p0').last()).toContainText('Retries at');
});

test('create an unordered queue and see its running and waiting jobs', async ({ ui, tenant }) => {
  await ui.open('queues');
  await ui.click('New queue');
  await ui.save('Create queue', { Name: 'thumbnails', Unordered: true });
  await tenant.api('POST', '/push', { items: [1, 2, 3, 4, 5].map((payload) => ({ queue: 'thumbnails', payload })) });
  for (let i = 0; i < 2; i++) {
    await tenant.api('GET', '/pop/queue/thumbnails?consumerGroup=workers&subscriptionMode=all&wait=true');
  }
  await ui.open('queues');
  await ui.follow('thumbnails');
  await expect(ui.main).toContainText(/Waiting\s*3/);
  await expect(ui.main).toContainText(/Running\s*2/);
  await ui.follow('Options');
  await ui.main.getByText('More options').click();
  await ui.submit('Review changes', { 'Leases per partition': '4' });
  await ui.save('Save options');
  await ui.open('groups');
  await ui.follow('workers');
  await expect(ui.row('Default').last()).toContainText('2 running');
});

test('page, replay and delete dead letters, singly and in bulk', async ({ ui, tenant }) => {
  await tenant.push('orders', 90);
  await tenant.consume('orders', 'billing', 90, 'card declined');
  await ui.open('dead-letters', { queue: 'orders' });
  await ui.click('Next');
  await expect(ui.row('billing')).toHaveCount(40);
  await ui.act('Replay');
  await expect(ui.row('billing')).toHaveCount(39);
  await ui.row('billing').first().getByRole('checkbox').check();
  await ui.click('Delete selected');
  await ui.confirm('Delete selected', 'delete');
  await expect(ui.row('billing')).toHaveCount(38);

  await ui.click('Replay all');
  await ui.fill({ 'Error contains': 'timeout' });
  await expect(ui.dialog).toContainText('Affects0 dead letters');
  await ui.submit('Replay all', { 'Error contains': 'declined', 'At most': '5', 'Destination queue': 'retries' });
  await ui.expectError('needs both');
  await expect(ui.dialog).toContainText('Affects5 dead letters');
  await ui.submit('Replay all', { 'Destination partition': 'all', 'Messages per second': '2' });
  await ui.expectError('No queue has this name');
  await tenant.api('POST', '/configure', { queue: 'retries' });
  await ui.save('Replay all');
  await ui.page.mouse.move(0, 0); // a table under the pointer keeps the rows that leave in the background
  await expect(ui.row('Done')).toContainText('5 of 5 replayed');
  await expect(ui.row('billing')).toHaveCount(33);
  expect(await tenant.api('GET', '/resources/queues/retries')).toMatchObject({ totals: { total: 5 } });

  await ui.click('Previous');
  await ui.click('Replay all');
  await ui.save('Replay all', { 'Messages per second': '1' });
  await ui.act('Stop replay');
  await expect(ui.row('Cancelled')).toBeVisible();
  await ui.click('Delete all');
  await ui.confirm('Delete all', 'orders');
  await expect(ui.main).toContainText('No dead jobs');
});

test('a failed call is shown as a failure, never as zero', async ({ ui, tenant }) => {
  await tenant.push('orders', 2);
  await ui.page.route('**/api/{v1/**,console/findings}', (route) => route.abort());
  await ui.open('');
  await expect(ui.main.locator('.unavailable')).toHaveCount(3);
  await expect(ui.main.getByRole('alert')).toHaveText([/Could not load/]);
  await expect(ui.main).not.toContainText(/Backlog|All clear|No queues/);
  await ui.page.unrouteAll();
  await expect(ui.stat('Backlog')).toHaveText('2');

  await ui.page.route('**/api/v1/**', (route) => route.fulfill({ status: 502, body: '<h1>Bad Gateway</h1>' }));
  await ui.expectError(/Not updated since.*502/);
  await ui.searchJobs();
  await ui.expectError('Could not load');
  await ui.page.unrouteAll();
  await ui.click('Try again');
  await expect(ui.row('orders')).toHaveCount(2);
});

test('polling neither uses the plan nor stops when the tenant is throttled', async ({ ui, tenant, server }) => {
  await server.admin('PUT', `/clusters/${tenant.slug}/overrides`, { max_req_per_sec: 0.001, req_burst: 1 });
  await ui.open('');
  await expect(ui.main).toContainText('All clear');
  await tenant.push('orders');
  await expect(tenant.push('orders')).rejects.toThrow('status 429');
  await ui.go('Queues');
  await expect(ui.row('orders')).toBeVisible();
});

test('a broker serves the queue pages only with authentication off', async ({ visitor: ui, server }) => {
  expect((await fetch(`${server.broker_url}/dashboard/`)).ok).toBe(false);

  const address = await freeAddress();
  const broker = await start(
    ['broker', '--broker', address, '--ops', anyPort, '--postgres', server.postgres_dsn],
    { QUEENGATE_BROKER_TENANCY: 'false' },
    'broker is serving',
  );
  try {
    const parked = client(`http://${address}/api/v1`)('GET', '/pop/queue/bare?wait=true&timeout=60000');
    await ui.page.goto(`http://${address}/`);
    await expect(ui.main).toContainText('All clear');
    await expect(ui.sidebar).not.toContainText(/Schedules|Plan|Access|Tenants/);
    await expect(ui.page.locator('a[href^="/docs"]')).toHaveCount(0); // a broker has no manual
    await ui.searchJobs();
    await ui.click('Push message');
    await ui.save('Push', { Queue: 'bare' });
    await expect(ui.row('bare')).toContainText('world');
    expect(await parked).toMatchObject({ messages: [{ data: { hello: 'world' } }] });
    await ui.go('Queues');
    await ui.follow('bare');
    await expect(ui.stat('Running')).toHaveText('1');
    const { messages } = (await parked) as { messages: [object] };
    await client(`http://${address}/api/v1`)('POST', '/ack', { ...messages[0], status: 'dlq' });
    await ui.go('Overview');
    await ui.follow('1 dead letter to review in bare');
    await ui.click('Replay all');
    await expect(ui.dialog).toContainText(`Broker${address}`);
    await ui.save('Replay all');
    await expect(ui.row('Done')).toContainText('1 of 1 replayed');
  } finally {
    await ui.page.close();
    await broker.stop();
  }
});

test('the storage warning shows what holds the bytes, and offers retention', async ({ ui, tenant, server }) => {
  await tenant.api('POST', '/configure', { queue: 'orders', options: { retentionSeconds: 1 } });
  await tenant.push('orders', 4);
  await tenant.consume('orders', 'billing', 3);
  await server.admin('PATCH', `/clusters/${tenant.slug}`, { overrides: { max_retained_bytes: 50 } });
  await ui.open('limits');
  await expect(ui.limit('Storage')).toContainText('(88%) Set or shorten the completed retention');
  await expect(ui.row('billing')).toContainText('11 B');
  await expect
    .poll(() => tenant.api('GET', '/resources/queues/orders/retention-preview?retentionEnabled=true'))
    .toMatchObject({ messages: 4 });
  await ui.click('Set retention');
  await ui.submit('Preview', { 'Completed retention': '1s' });
  await expect(ui.dialog).toContainText('deletes 3 stored messages');
  await ui.save('Save retention');
  expect(await tenant.api('GET', '/resources/queues/orders')).toMatchObject({
    options: { retentionEnabled: true, completedRetentionSeconds: 1, retentionSeconds: 0 },
  });
});

test('a retention period in the options takes effect, and an inactive one does not', async ({ ui, tenant }) => {
  await tenant.api('POST', '/configure', { queue: 'orders', options: { retentionSeconds: 1 } });
  await ui.open('queues/detail', { queue: 'orders', tab: 'options' });
  await expect(ui.field('Retention')).toHaveValue('0');
  await ui.submit('Review changes', { 'Completed retention': '1h' });
  await ui.save('Save options');
  expect(await tenant.api('GET', '/resources/queues/orders')).toMatchObject({
    options: { retentionEnabled: true, completedRetentionSeconds: 3600, retentionSeconds: 0 },
  });
});

test('a queue says how many unfinished messages have expired @long', async ({ ui, page, tenant }) => {
  await tenant.api('POST', '/configure', { queue: 'orders', options: { retentionEnabled: true, retentionSeconds: 1 } });
  await tenant.push('orders', 4);
  await expect
    .poll(() => tenant.api('GET', '/analytics/retention?queue=orders'), { timeout: 30_000 })
    .toMatchObject({ totals: { unfinishedMsgs: 4 } });
  await ui.open('queues/detail', { queue: 'orders' });
  await expect(page.getByText('4 unfinished messages expired in the last day')).toBeVisible();
});

test('six options show at first, and dead letters count as kept while either option keeps them', async ({
  ui,
  tenant,
}) => {
  await tenant.api('POST', '/configure', { queue: 'orders', options: { deadLetterQueue: false } });
  await ui.open('queues/detail', { queue: 'orders', tab: 'options' });
  await expect(ui.field('Keep dead letters')).toBeChecked();
  await expect(ui.main.locator('input:visible')).toHaveCount(6);
  await ui.main.getByText('More options').click();
  await expect(ui.main.locator('input:visible')).toHaveCount(26);
});
