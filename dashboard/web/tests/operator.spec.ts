import { execSync } from 'node:child_process';
import { expect, test } from './support/fixtures';
import { freeAddress, withServer } from './support/server';

test('edit, duplicate and delete a plan @long', async ({ operator: ui, server }) => {
  await server.admin('POST', '/plans', { code: 'gold', limits: { max_queues: 5, max_payload_bytes: 1_000_001 } });
  await ui.open('admin/plans/detail', { id: 'gold' });
  await ui.submit('Review changes', { Storage: '20 G' });
  await ui.expectError('Storage: "20 G" is not a size');
  await ui.submit('Review changes', { Storage: '20GiB' });
  await server.admin('PATCH', '/plans/gold', { limits: { max_queues: 6 } });
  await ui.click('Save plan');
  await ui.expectError('Someone else has changed this');
  await ui.click('Cancel');
  await expect(ui.field('Queues')).toHaveValue('6');

  await ui.submit('Review changes', { Storage: '20GiB', Queues: '' });
  await expect(ui.dialog.getByRole('cell')).toHaveText(['Queues', '6', 'Unlimited', 'Storage', 'Unlimited', '20 GiB']);
  await ui.save('Save plan');
  await ui.follow('Duplicate');
  await ui.submit('Create plan', { Code: 'silver', Retention: '7d' });
  await ui.follow('silver');
  expect(await server.admin('GET', '/plans/silver')).toMatchObject({
    limits: {
      max_retained_bytes: 20 * 2 ** 30,
      max_queues: null,
      max_retention_seconds: 604_800,
      max_payload_bytes: 1_000_001,
    },
  });
  await ui.click('Delete');
  await ui.confirm('Delete plan', 'silver');
  await expect(server.admin('GET', '/plans/silver')).rejects.toThrow('status 404');
});

test('shadow mode, plan and status of a cluster @long', async ({ operator: ui, tenant }) => {
  await ui.open('admin/clusters');
  await ui.field('Search clusters').fill(tenant.slug);
  await expect(ui.row('')).toHaveCount(1);
  await ui.follow(tenant.slug);
  await ui.follow('Overrides and shadow mode');
  await ui.submit('Review changes', { 'Batch size': '1', 'Batch size mode': ['shadow'] });
  await ui.save('Save overrides');
  await expect(ui.main).toContainText('2 overrides');
  await tenant.push('orders', 2);
  await ui.follow('Limits');
  await expect(ui.limit('Batch size')).toContainText(/Shadow.*1 passed in shadow mode/);
  await ui.follow('Overrides and shadow mode');
  await ui.submit('Review changes', { 'Batch size': '', 'Batch size mode': [''] });
  await ui.save('Save overrides');
  await expect(ui.main).not.toContainText(/\d override/);

  await ui.click('Change plan');
  await ui.save('Change plan', { Plan: ['free'] });
  await expect(ui.main.getByRole('link', { name: 'free' })).toBeVisible();
  await ui.click('Change status');
  await ui.save('Change status', { Status: ['push_blocked'] });
  await expect(tenant.push('orders')).rejects.toThrow('push_blocked');
  await ui.follow('Open cluster');
  await expect(ui.main).toContainText('Pushes are refused');
});

test('edit a tenant, add and switch clusters, and delete both @long', async ({ operator: ui, tenant }) => {
  await tenant.push('orders');
  await ui.open('admin/tenants/detail', { id: tenant.slug, cluster: tenant.slug });
  await ui.click('Edit');
  await ui.save('Save', { Name: 'Renamed', 'Time zone': ['Europe/Rome'] });
  await ui.click('Change status');
  await ui.save('Change status', { Status: ['grace'] });
  await expect(ui.main).toContainText(/Renamed.*Grace.*Europe\/Rome/);
  await ui.act('Revoke all tokens');
  await ui.click('New cluster');
  await ui.save('Create cluster', { Slug: 'staging', Plan: ['free'] });

  await ui.enter('Cluster');
  await expect(ui.stat('Queues')).toHaveText('1');
  await ui.page.getByTitle('Switch cluster').click();
  await ui.field('Search clusters').fill('stag');
  await ui.follow('staging');
  await expect(ui.stat('Queues')).toHaveText('0');

  for (const [kind, id] of Object.entries({ cluster: 'staging', tenant: tenant.slug })) {
    await ui.open(`admin/${kind}s/detail`, { id });
    await ui.click('Delete');
    await ui.confirm(`Delete ${kind}`, id);
    await expect(ui.row(`${id}Delete ${kind}`).getByRole('meter')).toBeVisible();
  }
  await expect(tenant.api('GET', '/resources/queues')).rejects.toThrow(/status 40[13]/);
  await expect(ui.row('Delete tenant')).toContainText(/[1-9]\d* rows? removed/);
});

test('cells, maintenance and spool depth @long', async ({ operator: ui, server, tenant }) => {
  await tenant.push('orders');
  await ui.open('admin/system');
  await ui.row('1 of 1 ready').getByRole('link').click();
  await ui.act('Pause writes');
  await tenant.push('spooled', 3);
  await ui.act('Pause deliveries');
  await expect(ui.row('Ready').getByRole('cell').nth(2)).toHaveText('3');
  await ui.act('Resume writes');
  await ui.act('Resume deliveries');
  expect(await tenant.consume('spooled', 'workers', 3)).toHaveLength(3);

  await expect(ui.main).toContainText(/set its disk size.*Database size[\d.]+ MiB/);
  await ui.click('Edit');
  await ui.save('Save', { 'Disk size': '50 MiB' });
  await expect(ui.main).toContainText(/Cell local is oversold.*GiB of 50 MiB.*MiB of 50 MiB.*None expired/);
  await ui.go('Clusters');
  await ui.click('New cluster');
  await ui.submit('Create cluster', { Tenant: tenant.slug, Slug: 'one-too-many', Plan: ['free'] });
  await expect(ui.dialog).toContainText('Cell local is oversold');
  await ui.click('Close');
  await server.admin('PATCH', '/cells/local', { capacity_bytes: 0 });

  await ui.go('System');
  await expect(ui.row('local')).toContainText(/GiB.*MiB/);
  await ui.click('New cell');
  await ui.save('Save', { Slug: 'spare', 'Broker addresses': server.broker_url, Class: ['dedicated'] });
  await ui.follow('spare');
  await ui.click('Edit');
  await ui.save('Save', { Status: ['draining'], Region: 'eu-west' });
  await expect(ui.main).toContainText(/Draining.*Dedicated.*eu-west/);
  await ui.click('Delete');
  await ui.confirm('Delete cell', 'spare');
  await expect(server.admin('GET', '/cells/spare')).rejects.toThrow('status 404');
});

test('feature limits and pause switches @long', async ({ operator: ui, server, tenant }) => {
  await server.admin('POST', '/plans', { code: 'stateful', features: { timers: true } });
  await server.admin('PATCH', `/clusters/${tenant.slug}`, { plan: 'stateful' });
  await ui.open('admin/plans/detail', { id: 'stateful' });
  await ui.submit('Review changes', { kv: true, 'KV write rate': '50', 'KV size': '2MiB' });
  await ui.save('Save plan');
  await ui.open('limits', { cluster: tenant.slug });
  await expect(ui.limit('KV write rate')).toContainText('50/s Burst 100No demand');
  await expect(ui.limit('KV size')).toContainText('2 MiB');
  await expect(ui.field('Limits').getByRole('listitem')).toHaveCount(2);
  await expect(ui.main).toContainText(/Unlimited:.*Pending timers.*Not in the plan: Streams/);

  await ui.open('admin/cells/detail', { id: 'local' });
  for (const noun of ['key-value operations', 'timer scheduling', 'timer firing', 'streams', 'ephemeral queues']) {
    await ui.act(`Pause ${noun}`);
    await ui.act(`Resume ${noun}`);
  }
});

test('users and operator keys @long', async ({ operator: ui, server, tenant }) => {
  const Email = 'oncall@example.test';
  await ui.open('admin/users');
  await ui.click('New user');
  await ui.submit('Save', { Email, Tenant: tenant.slug });
  const link = await ui.take('Link');
  await ui.follow(Email);
  await ui.click('Edit');
  await ui.save('Save', { Name: 'On call', Operator: true });
  expect(await server.admin('GET', `/users/${Email}`)).toMatchObject({ name: 'On call', is_operator: true });
  await ui.click('Reset password');
  await ui.click('Create link');
  expect(await ui.take('Link')).not.toBe(link);
  await ui.click('Delete');
  await ui.confirm('Delete user', Email);
  await expect(server.admin('GET', `/users/${Email}`)).rejects.toThrow('status 404');

  await ui.go('Access', 'Operator keys');
  await ui.click('New key');
  await ui.submit('Create key', { Name: 'billing', plans: true });
  const command = `${await ui.take('Command')} --noproxy '*'`;
  expect(String(execSync(command))).toContain('"code":"free"');
  await ui.click('Revoke', ui.row('billing'));
  await ui.confirm('Revoke key', 'billing');
  expect(String(execSync(command))).toContain('unauthorized');
});

test('with a private admin listener, operator pages work only there @long', async ({ visitor: ui }) => {
  const address = await freeAddress();
  await withServer({ QUEENGATE_ADMIN_ADDR: address }, async (server) => {
    await ui.page.goto(`${server.gateway_url}/dashboard/admin/plans`);
    await ui.logIn(server.admin_email, server.admin_password);
    await ui.expectTitle('Not available at this address');
    await ui.page.goto(`http://${address}/dashboard/admin/plans`);
    await expect(ui.row('free')).toBeVisible();
    await ui.page.close();
  });
});
