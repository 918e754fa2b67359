import { expect, test } from './support/fixtures';

test('a key’s mistakes are explained in the words of its form', async ({ ui }) => {
  await ui.open('keys');
  await ui.click('New key');
  await ui.dialog.getByText('Restrict to some queues').click();
  await ui.submit('Create key', { Name: 'worker', 'Full queue access': true, 'Push to': 'orders' });
  await ui.expectError('A restriction to some queues cannot be combined with the scope admin.');
  await ui.submit('Create key', { Consumer: true });
  await ui.expectError('Push to allows no push without the scope produce.');

  await ui.dialog.getByText('Expiry, networks and limits').click();
  await ui.submit('Create key', { 'Push to': '', 'KV namespaces': 'carts', 'Message burst': '50' });
  await ui.expectError('Message burst has no effect without Message rate.');
  await expect(ui.field('Message burst')).toBeFocused();
  await ui.submit('Create key', { 'Message burst': '' });
  await expect(ui.dialog).toContainText('This key can use no queue');
});

test('an issuer’s mistakes name the form’s labels', async ({ ui }) => {
  await ui.open('settings');
  await ui.click('Add issuer');
  const issuer = { Name: 'ci', 'Issuer URL': 'https://ci.invalid', Audience: 'queues' };
  await ui.submit('Save', { ...issuer, 'JWKS URL': 'https://ci.invalid/keys', 'Inline keys': '{' });
  await ui.expectError('Invalid JSON in Inline keys');
  await ui.submit('Save', { 'Inline keys': '{"keys": [{"kty": "OKP"}]}' });
  await ui.expectError('Inline keys cannot be combined with JWKS URL.');
});

test('a wrong amount fails at its field, before the review', async ({ operator: ui, tenant, server }) => {
  await server.admin('POST', '/plans', { code: tenant.slug, price: { currency: 'EUR', monthly_fee: '1' } });
  await ui.open('admin/plans/detail', { id: tenant.slug });
  for (const label of ['Monthly fee', 'Price per million messages', 'Price per GiB-month', 'Currency']) {
    await ui.submit('Review changes', { [label]: '49,00' });
    await ui.expectError(`${label}: "49,00" is not a`);
    await expect(ui.field(label)).toBeFocused();
    await expect(ui.dialog).toHaveCount(0);
    await ui.fill({ [label]: label === 'Currency' ? 'EUR' : '49' });
  }

  await ui.open('admin/clusters/detail', { id: tenant.slug, tab: 'overrides' });
  await ui.submit('Review changes', { 'Request burst': '50' });
  await ui.expectError('Request burst has no effect without Request rate.');
  await expect(ui.field('Request burst')).toBeFocused();
});

test('a limit of zero reads as a number in a sentence', async ({ ui, tenant, server }) => {
  await server.admin('PUT', `/clusters/${tenant.slug}/overrides`, { max_msgs_per_sec: 0 });
  await expect(tenant.push('orders')).rejects.toThrow();
  await ui.open('usage', { limit: 'msgs' });
  await expect(ui.limit('Message rate')).toContainText('above the limit of 0/s');
});

test('the jobs of a paused group say so', async ({ ui, tenant }) => {
  await tenant.push('orders');
  await tenant.consume('orders', 'workers', 1);
  await tenant.api('POST', '/consumer-groups/workers/queues/orders/pause', {});
  await tenant.api('POST', '/push', {
    items: [{ queue: 'orders', partition: 'p0', transactionId: 'held', payload: 1 }],
  });
  await ui.open('queues/detail', { queue: 'orders', group: 'workers' });
  await expect(ui.main).toContainText('This group is paused');
  await ui.follow('held');
  await expect(ui.row('workers')).toContainText('When the paused group is resumed');
});

test('editing a KV value keeps its expiry, whatever the browser’s clock says', async ({ ui, tenant }) => {
  const read = () => tenant.api<{ value: number; expiresAt: string }>('GET', '/kv/carts/a');
  await tenant.api('POST', '/kv', { operations: [{ op: 'put', ns: 'carts', key: 'a', value: 1, ttlSeconds: 86400 }] });
  const before = await read();
  await ui.page.clock.install({ time: Date.now() + 3_600_000 });
  await ui.open('kv', { namespace: 'carts' });
  await ui.click('Inspect');
  await ui.click('Edit', ui.dialog);
  await ui.save('Save key', { Value: '2' });
  const after = await read();
  expect(after.value).toBe(2);
  expect(Math.abs(Date.parse(after.expiresAt) - Date.parse(before.expiresAt))).toBeLessThan(60_000);
});
