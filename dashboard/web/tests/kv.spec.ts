import { expect, test } from './support/fixtures';

test('create, inspect, edit, page through and delete keys', async ({ ui, tenant }) => {
  const key = '<b>a/b?</b>';
  const put = (key: string) => ({ op: 'put', ns: 'carts', key, value: 0, forever: true });
  await ui.open('kv');
  await expect(ui.main).toContainText('No keys yet');
  await ui.click('New key');
  await ui.save('Save key', {
    Namespace: 'carts',
    Key: key,
    Value: '{"data":12345678901234567890}',
    'Expires in': '1 h',
  });
  await tenant.api('POST', '/kv', { operations: Array.from({ length: 50 }, (_, i) => put(`user-${10 + i}`)) });
  await ui.follow('carts');

  await ui.click('Inspect', ui.row(key));
  await expect(ui.dialog).toContainText('"data": 12345678901234567890');
  await ui.click('Edit', ui.dialog);
  await ui.save('Save key', { Value: '2', 'Expires in': 'never' });
  await expect(ui.row(key)).toContainText('Never');
  expect(await tenant.api('GET', `/kv/carts/${encodeURIComponent(key)}`)).toMatchObject({ value: 2 });

  await ui.click('Next');
  await ui.click('Delete', ui.row('user-59'));
  await ui.confirm('Delete key', 'user-59');
  expect(await tenant.api('GET', '/kv/carts/user-59')).toMatchObject({ found: false });
});
