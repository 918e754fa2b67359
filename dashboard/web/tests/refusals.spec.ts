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
