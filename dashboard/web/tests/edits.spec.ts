// A save stores what the user sees. forms.spec.ts has the cases that every kind of dialog shares.
import { parseTyped } from '../src/lib/json';
import type { Dashboard } from './support/dashboard';
import { expect, test } from './support/fixtures';

const changes = (ui: Dashboard) => ui.dialog.getByLabel('Changes').locator('tbody tr');

test('a key is repeated only within one object', () => {
  for (const text of ['{"a":{"a":1},"b":[{"a":1},{"a":"a"}]}', '{"a":"\\"a\\":","A":["a","a"]}', '"a"'])
    expect(parseTyped(text)).toEqual(JSON.parse(text));
  for (const text of ['{"a":1,"a":1}', '[{"a":{"b":[]},"b":2,"a" :3}]', '{"a":1,"\\u0061":2}'])
    expect(() => parseTyped(text)).toThrow('occurs twice');
});

test('every JSON editor refuses a repeated key', async ({ ui }) => {
  const issuer = { Name: 'corp', 'Issuer URL': 'https://id.test', Audience: 'q' };
  const editors: [page: string, button: string, submit: string, Record<string, string>, labels: string[]][] = [
    ['settings', 'Add issuer', 'Save', issuer, ['Rules', 'Inline keys']],
    ['messages', 'Push message', 'Push', { Queue: 'q' }, ['Payload', 'Headers']],
    ['schedules', 'New schedule', 'Save', { Name: 'n', Queue: 'q', Cron: '@daily' }, ['Payload']],
    ['schedules', 'New timer', 'Schedule', { Queue: 'q', Key: 'k' }, ['Payload', 'Headers']],
    ['kv', 'New key', 'Save key', { Namespace: 'n', Key: 'k', 'Expires in': 'never' }, ['Value']],
  ];
  for (const [page, button, submit, fields, labels] of editors) {
    await ui.open(page);
    await ui.click(button);
    for (const label of labels) {
      await ui.submit(submit, { ...fields, [label]: '{"when": "a", "when": "b"}' });
      await ui.expectError(`Invalid JSON in ${label}: the key "when" occurs twice`);
      await expect(ui.field(label)).toBeFocused();
      await ui.fill({ [label]: '{}' });
    }
  }
});

test('two operators edit different fields of one plan', async ({ operator: ui, tenant, server }) => {
  const plan = `/plans/${tenant.slug}`;
  await server.admin('POST', '/plans', { code: tenant.slug, limits: { max_queues: 5 }, features: { kv: true } });
  await ui.open('admin/plans/detail', { id: tenant.slug });
  await ui.fill({ Storage: '20GiB', 'Batch size mode': ['shadow'], kv: false });
  await server.admin('PATCH', plan, {
    limits: { max_queues: 6 },
    modes: { queues: 'shadow' },
    features: { kv: true, timers: true },
    price: { currency: 'EUR', monthly_fee: '9' },
  });
  await server.admin('PUT', `/clusters/${tenant.slug}/plan`, { plan: tenant.slug });
  await ui.click('Review changes');
  await ui.expectSummary({ Service: /./, Plan: tenant.slug, Affects: '1 cluster' });
  await expect(changes(ui)).toHaveCount(3);
  await expect(changes(ui).first()).toHaveText(/^Features.*kv, timers.*timers$/);

  await server.admin('PATCH', plan, { name: 'Theirs', cell_class: 'dedicated' });
  await ui.click('Save plan');
  await ui.expectError('Someone else has changed this');
  await ui.click('Cancel');
  await expect(ui.field('Name')).toHaveValue('Theirs');
  await expect(ui.field('Cell class')).toHaveValue('dedicated');
  await expect(ui.field('Storage')).toHaveValue('20GiB');
  await ui.click('Review changes');
  await expect(changes(ui)).toHaveCount(3);
  await ui.save('Save plan');
  await expect(ui.field('Storage')).toHaveValue('20 GiB');
  await expect(ui.field('Batch size mode')).toHaveValue('shadow');
  const stored = await server.admin<{ features: object }>('GET', plan);
  expect(stored.features).toEqual({ timers: true });
  expect(stored).toMatchObject({
    name: 'Theirs',
    cell_class: 'dedicated',
    limits: { max_queues: 6, max_retained_bytes: 20 * 2 ** 30 },
    modes: { queues: 'shadow', batch: 'shadow' },
    price: { currency: 'EUR' },
  });
});

test('two operators edit different overrides of one cluster', async ({ operator: ui, tenant, server }) => {
  const cluster = `/clusters/${tenant.slug}`;
  await server.admin('PATCH', cluster, { overrides: { max_timers: 1, max_batch_items: 9 } });
  await ui.open('admin/clusters/detail', { id: tenant.slug, tab: 'overrides' });
  await ui.fill({ Storage: 'unlimited', 'Batch size': '' });
  await server.admin('PATCH', cluster, { overrides: { max_queues: 6, max_batch_items: 9 }, monthly_basis: 'push' });
  await ui.click('Review changes');
  await expect(changes(ui)).toHaveCount(2);
  await ui.save('Save overrides');
  const stored = await server.admin<{ overrides: object; monthly_basis: string }>('GET', cluster);
  expect(stored.overrides).toEqual({ max_queues: 6, max_retained_bytes: null });
  expect(stored.monthly_basis).toBe('push');
});

test("a queue's typed options stay, and its range errors name the label and unit", async ({ ui, tenant }) => {
  const configure = (options: object) => tenant.api('POST', '/configure', { queue: 'q', options });
  await configure({ namespace: 'old' });
  await ui.open('queues/detail', { queue: 'q', tab: 'options' });
  await ui.main.getByText('More options').click();
  await ui.fill({ 'Retry limit': '7', Namespace: '' });
  await configure({ retryLimit: 9, leaseTime: 17 });
  await expect(ui.field('Lease time')).toHaveValue('17 s');
  await expect(ui.field('Retry limit')).toHaveValue('7');

  await ui.submit('Review changes', { 'First retry backoff': '2 d' });
  await ui.click('Save options');
  await ui.expectError(/^\s*First retry backoff must be between 0 and 1 day\.$/);
  await ui.click('Cancel');
  await ui.submit('Review changes', { 'First retry backoff': '0' });
  await ui.save('Save options');
  expect(await tenant.api('GET', '/resources/queues/q')).toMatchObject({
    options: { retryLimit: 7, leaseTime: 17, namespace: '' },
  });
});

test("a webhook's event that the form does not offer is not counted as one that it does", async ({
  ui,
  tenant,
  server,
}) => {
  const hooks = `/clusters/${tenant.slug}/webhooks`;
  const hook = { url: 'https://hooks.test/a', active: false, events: ['statement.issued'] };
  const { id } = await server.admin<{ id: string }>('POST', hooks, hook);
  await ui.open('webhooks/detail', { id });
  await ui.click('Edit');
  await expect(ui.field('statement.issued')).toBeChecked();
  for (const box of await ui.dialog.getByRole('checkbox').all()) await box.check();
  await ui.save('Save', { 'key.expiring': false });
  const { events } = await server.admin<{ events: string[] }>('GET', `${hooks}/${id}`);
  expect(events).toContain('statement.issued');
  expect(events).not.toContain('key.expiring');
});

test('after a save, the notification form follows the stored choices again', async ({ ui, tenant, server }) => {
  await ui.open('notifications');
  await ui.submit('Save', { 'Problems in my clusters': false });
  await ui.expectToast('Notifications saved');
  await expect(ui.field('Problems in my clusters')).not.toBeChecked();
  const headers = { Origin: server.gateway_url, 'X-Queen-Act-Cluster': tenant.slug };
  await expect(
    await ui.page.request.patch('/api/console/notifications', { data: { problems: true }, headers }),
  ).toBeOK();
  await expect(ui.field('Problems in my clusters')).toBeChecked();
});

test("a user's name of only spaces is refused", async ({ operator: ui, tenant, server }) => {
  await server.admin('PATCH', `/users/${tenant.email}`, { name: 'Ada' });
  await ui.open('admin/users/detail', { id: tenant.email });
  await ui.click('Edit');
  await ui.submit('Save', { Name: '  ' });
  await ui.expectError('Name must be 1 to 200 characters');
});
