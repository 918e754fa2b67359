import { expect, password, startSession, test } from './support/fixtures';
import { client, sql } from './support/server';

test('create, limit, rotate and revoke a key, and find it in the audit log', async ({ ui, server, tenant }) => {
  const read = (key: string) =>
    client(server.gateway_url, key)('GET', '/api/v1/resources/queues').then(() => 'ok', String);
  await ui.open('keys');
  await ui.click('New key');
  await ui.dialog.getByText('Expiry, networks and limits').click();
  await ui.submit('Create key', {
    Name: 'reports',
    Custom: true,
    read: true,
    Expires: '2099-01-01T00:00',
    'Allowed networks': 'nowhere',
  });
  await expect(ui.field('Allowed networks')).toBeFocused();
  await ui.expectAccessible();
  await ui.submit('Create key', { 'Allowed networks': '127.0.0.0/8' });
  const first = await ui.take('Key');
  expect(await read(first)).toBe('ok');

  const active = ui.row(/reports.*Active/);
  await ui.click('Limits', active);
  await ui.save('Save', { 'Request rate': '50' });
  await expect(active).toContainText(/2099.*127.0.0.0\/8.*Request rate 50\/s/);
  await ui.click('Rotate', active);
  await ui.submit('Rotate key', { 'The old key stops working': ['0'] });
  const second = await ui.take('Key');
  await expect.poll(() => read(first)).toContain('status 401');
  expect(await read(second)).toBe('ok');
  await expect(ui.row('reports')).toHaveCount(2);
  await ui.click('Revoke', active);
  await ui.confirm('Revoke key', 'reports');
  await expect.poll(() => read(second)).toContain('status 401');

  await ui.go('Access', 'Audit log');
  await ui.fill({ Search: 'revoke', Actor: tenant.email });
  await expect(ui.row('issued')).toHaveCount(0);
  await expect(ui.row('').first()).toContainText('API key revoked reports');
  await ui.click('Details');
  await expect(ui.dialog).toContainText(tenant.email);
});

test('restrict a key and an issuer rule to some queues', async ({ ui, server }) => {
  await ui.open('keys');
  await ui.click('New key');
  await ui.dialog.getByText('Restrict to some queues').click();
  await ui.submit('Create key', { Name: 'billing', Custom: true, keys: true, 'Push to': 'invoices\nbill*ing' });
  await expect(ui.field('Push to')).toBeFocused();
  await ui.expectAccessible();
  await ui.submit('Create key', { 'Push to': 'invoices billing.*' });
  await ui.expectError('Push to: “invoices billing.*” is ambiguous');
  await ui.submit('Create key', { 'Push to': 'invoices, billing.*' });
  await expect(ui.dialog).toContainText('{"items":[]}');
  const call = client(server.gateway_url, await ui.take('Key'));
  const push = (queue: string) => call('POST', '/api/v1/push', { items: [{ queue, payload: 1 }] });
  await push('billing.eu');
  await expect(push('orders')).rejects.toThrow('status 403');
  await expect(ui.row('billing')).toContainText('Push to invoices, billing.*');

  await ui.click('Restrict', ui.row('billing'));
  await expect(ui.field('Push to')).toHaveValue('invoices, billing.*');
  await ui.save('Save', { 'Push to': 'orders, "a, b"' });
  await expect(() => push('a, b')).toPass();
  await expect(push('invoices')).rejects.toThrow('status 403');
  await expect(ui.row('billing')).toContainText('Push to orders, "a, b"');
  await ui.click('Restrict', ui.row('billing'));
  await ui.submit('Save', { 'Push to': '' });
  await ui.save('Allow all queues');
  await expect(() => push('invoices')).toPass();
  await call('POST', '/api/console/keys', { name: 'deployed', scopes: ['produce'] });
  await ui.go('Access', 'Audit log');
  await expect(ui.row('API key restricted').first()).toContainText('Push to orders, "a, b" → Unrestricted');
  await expect(ui.row('deployed').locator('[data-label=Actor]')).toHaveText('billingKey');

  await ui.open('settings');
  await ui.click('Add issuer');
  const Rules = JSON.stringify([{ claim: 'team', value: 'billing', roles: ['consumer'], only: { consume: ['a.*'] } }]);
  await ui.save('Save', { Name: 'corp', 'Issuer URL': 'https://id.test', Audience: 'queues', Rules });
  await ui.click('Edit');
  await ui.save('Save', { Audience: 'events' });
  await expect(ui.row('corp')).toContainText(/events.*team is "billing".*Consume from a\.\*/);
});

test('the audit log says who deleted a queue', async ({ ui, tenant }) => {
  await tenant.push('orders');
  await tenant.api('DELETE', '/resources/queues/orders');
  await ui.open('');
  await ui.go('Access', 'Audit log');
  await ui.fill({ Search: 'ORDERS', Actor: 'default' });
  await expect(ui.row('orders')).toHaveText([/orders.*default.*API key/]);
});

test('invite, promote, reset and remove a member', async ({ operator, visitor: member, tenant }) => {
  const Email = `member@${tenant.slug}.test`;
  async function invite() {
    await operator.click('Invite member');
    await operator.submit('Invite', { Email });
    return operator.take('Link');
  }
  await tenant.push('orders');
  await operator.open('members', { cluster: tenant.slug });
  const withdrawn = await invite();
  await operator.manage(Email, 'Withdraw');
  await operator.save('Withdraw');
  await member.page.goto(withdrawn);
  await member.expectTitle('This link no longer works');
  await member.page.goto(await invite());
  await expect(member.main).toContainText(Email);
  await member.expectAccessible();
  await member.submit('Accept invitation', { 'New password': password });

  await member.searchJobs();
  await expect(member.row('orders')).toContainText('Your role cannot read payloads');
  await expect(member.page.locator('body')).not.toContainText(/Push message|Access|Operator/);
  await member.open('admin/plans');
  await member.expectTitle('No access');

  await operator.page.reload();
  await operator.manage(Email, 'Roles');
  await operator.save('Save', { viewer: false, consumer: true });
  await operator.manage(Email, 'Reset password');
  await operator.click('Create link');
  await member.page.goto(await operator.take('Link'));
  await member.submit('Set password', { 'New password': `new ${password}` });
  await member.logIn(Email, `new ${password}`);
  await member.searchJobs();
  await expect(member.row('orders')).toContainText('{"order":0}');

  await operator.manage(Email, 'Remove from cluster');
  await operator.confirm('Remove from cluster', Email);
  await member.page.reload();
  await member.expectTitle('No access');
  await operator.manage(tenant.email, 'Roles');
  await operator.submit('Save', { admin: false, viewer: true });
  await operator.expectError(/last admin/);
});

test('edit CORS origins and token issuers', async ({ ui }) => {
  await ui.open('settings');
  await ui.click('Edit origins');
  await ui.save('Save', { 'Allowed origins': 'https://a.test\nhttps://b.test' });
  await expect(ui.main).toContainText('https://a.test, https://b.test');
  await ui.click('Add issuer');
  await ui.save('Save', {
    Name: 'corp',
    'Issuer URL': 'https://id.test',
    Audience: 'queues',
    'Accept its tokens': false,
  });
  await ui.click('Edit');
  await ui.save('Save', { Audience: 'events' });
  await expect(ui.row('corp')).toContainText(/events.*Disabled/);
  await ui.act('Revoke tokens');
  await ui.expectToast('Tokens revoked');
  await ui.click('Delete');
  await ui.confirm('Delete issuer', 'corp');
  await expect(ui.main).toContainText('No token issuers');
});

test('the buttons of a key cover no column in a narrow window', async ({ visitor: ui, tenant: { slug }, server }) => {
  const email = `alexandra.richardson@engineering.${slug}.test`;
  await server.admin('POST', '/users', { email, tenant: slug, password });
  await server.admin('POST', `/clusters/${slug}/members`, { email, role: 'admin' });
  await startSession(ui, server, email, password);
  await ui.open('keys');
  await ui.click('New key');
  await ui.submit('Create key', { Name: 'checkout-service', Custom: true, 'read:payload': true });
  await ui.take('Key');
  sql(server, `UPDATE queengate.api_keys SET last_used_at = '2020-05-28 22:48:48Z' WHERE name = 'checkout-service'`);
  await ui.page.reload();
  await expect(ui.row(email).locator('time')).toBeVisible();
  await expect(ui.row(email).getByRole('button')).toHaveCount(4);
  const table = ui.main.getByRole('group', { name: 'Keys' });
  for (const width of [1100, 1280, 1400]) {
    await ui.page.setViewportSize({ width, height: 800 });
    await expect.poll(() => table.evaluate((t) => t.scrollWidth - t.clientWidth), `overflow at ${width}`).toBe(0);
  }
});

test('removing a member leads to their keys, or revokes them @long', async ({ ui, operator, tenant, server }) => {
  const { slug, email } = tenant;
  const grant = (email: string) => server.admin('POST', `/clusters/${slug}/members`, { email, role: 'admin' });
  await server.admin('POST', '/users', { email: `next@${slug}.test`, tenant: slug });
  await grant(`next@${slug}.test`);
  await ui.open('keys');
  await ui.click('New key');
  await ui.expectUsableEverywhere();
  await ui.submit('Create key', {
    Name: 'collector',
    Custom: true,
    produce: false,
    consume: false,
    'audit:tenant': true,
  });
  expect(await ui.take('Command')).toContain('/api/console/audit');

  await operator.open('members', { cluster: slug });
  await operator.manage(email, 'Remove from cluster');
  await expect(operator.row('collector')).toBeVisible();
  await operator.expectUsableEverywhere();
  await operator.confirm('Remove from cluster', email);
  await expect(operator.row('Rotate')).toHaveText([/collector.*Former member/]);
  await operator.expectUsableEverywhere();

  await grant(email);
  await operator.go('Access', 'People');
  await operator.manage(email, 'Remove from cluster');
  await operator.field('Revoke 1 key now').check();
  await operator.confirm('Remove from cluster', email);
  await operator.expectToast('1 key revoked');
});
