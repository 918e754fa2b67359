import { expect, test } from './support/fixtures';

test('preview a plan change, save it and look up the refusal', async ({ operator, ui, tenant, server }) => {
  await server.admin('POST', '/plans', { code: 'shrinking' });
  await server.admin('PUT', `/clusters/${tenant.slug}/plan`, { plan: 'shrinking' });
  await tenant.push('orders', 3);
  await operator.open('admin/plans/detail', { id: 'shrinking' });
  await operator.submit('Review changes', { 'Batch size': '2', Partitions: '2' });
  await expect(operator.dialog).toContainText('restrict 1 of 1 cluster');
  await expect(operator.dialog.getByRole('row', { name: tenant.slug })).toContainText([
    'Already over',
    '1 request refused',
  ]);
  await operator.save('Save plan');

  let error = '';
  await expect.poll(() => tenant.push('orders', 3).catch((e: unknown) => (error = String(e)))).toContain('413');
  const id = /"request_id":"(.+?)"/.exec(error)?.[1] ?? '';
  await ui.open('refusals');
  await ui.submit('Look up', { 'Request ID': 'unknown' });
  await expect(ui.main).toContainText('left out by sampling');
  await ui.submit('Look up', { 'Request ID': ` ${id} ` });
  await expect(ui.main).toContainText('Batch size: 2');
  await expect(ui.main).toContainText('Split the batch');
  await operator.open('admin/refusals', { id });
  await expect(operator.main).toContainText('payload_too_large');
});

test('the plan page says when refusals are delayed', async ({ ui }) => {
  await ui.open('limits');
  await expect(ui.main).toContainText('Plan:');
  await expect(ui.main).not.toContainText('Refusals are being delayed');
  // A real flood takes over 10,000 requests. test/e2e checks that one sets these two fields.
  await ui.page.route('**/api/console/limits*', async (route) => {
    const response = await route.fetch();
    const delayed = { delayed_refusals: 1234, last_delayed_at: new Date().toISOString() };
    await route.fulfill({ response, json: { ...((await response.json()) as object), ...delayed } });
  });
  await ui.page.reload();
  await expect(ui.main).toContainText('Refusals are being delayed (1,234 so far)');
});

test('the keys page says how precise the last use is', async ({ ui }) => {
  await ui.open('keys');
  await expect(ui.main).toContainText('up to 15 minutes after its “Last used” time');
});
