import { expect, test } from './support/fixtures';

test('pause and resume a consumer group, and find its metrics', async ({ ui, tenant }) => {
  const depth = () => tenant.api('GET', '/resources/queues/orders/depth?group=billing');
  await tenant.push('orders', 2);
  await tenant.consume('orders', 'billing', 1);
  await ui.open('groups');
  await ui.follow('billing');
  await ui.act('Pause');
  await expect(ui.main).toContainText('This group has been paused since');
  expect(await depth()).toMatchObject({ paused: true });

  await ui.open('');
  await ui.follow('billing is paused on orders, with a backlog of 1 job');
  await ui.act('Resume');
  await expect(ui.main).not.toContainText('has been paused');
  expect(await depth()).toMatchObject({ paused: false });

  await ui.open('groups');
  await ui.click('Prometheus');
  await expect(ui.dialog).toContainText('metrics_path: /api/v1/metrics');
});
