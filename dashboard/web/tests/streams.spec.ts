import { expect, test } from './support/fixtures';

test('browse the state of a stream query and delete it', async ({ ui, tenant }) => {
  const name = '<b>totals/eu';
  const streams = '/../../streams/v1';
  await tenant.push('sales');
  const [delivery] = await tenant.consume('sales', 'totals', 1);
  const { query_id } = await tenant.api<{ query_id: string }>('POST', `${streams}/queries`, {
    name,
    source_queue: 'sales',
    config_hash: 'v1',
  });
  const state_ops = Array.from({ length: 51 }, (_, i) => ({ type: 'upsert', key: `w\x1f${10 + i}`, value: 'VALUE' }));
  const value = '{"sum":9007199254740993,"note":"<b>"}';
  const cycle = JSON.stringify({ query_id, partition_id: delivery?.partitionId, state_ops });
  await tenant.api('POST', `${streams}/cycle`, cycle.replaceAll('"VALUE"', value));

  await ui.open('streams');
  await expect(ui.row(name)).toContainText('sales–51');
  await ui.follow(name);
  await ui.follow('p0');
  await expect(ui.row('w\\u001f10')).toContainText(value);
  await ui.click('Next');
  await expect(ui.row('w\\u001f60')).toContainText(value);
  await ui.expectAccessible();

  await ui.click('Delete');
  await ui.confirm('Delete query', name);
  await expect(ui.main).toContainText('No stream queries yet');
});
