import { expect, test } from './support/fixtures';

test('declare, configure, inspect, clear and delete an ephemeral queue', async ({ ui, tenant }) => {
  const queue = '<b>presence</b>';
  await ui.open('ephemeral');
  await ui.click('Declare queue');
  await ui.save('Save', { Name: queue, 'Maximum messages': '50' });
  await tenant.api('POST', '/ephemeral/push', { queue, messages: [{ payload: 1 }, { payload: 2 }, { payload: 3 }] });
  await tenant.api('GET', `/ephemeral/pop?queue=${encodeURIComponent(queue)}&group=screens`);
  await ui.click('Declare queue');
  await ui.submit('Save', { Name: queue });
  await ui.expectError('already exists');
  await ui.click('Cancel');
  await ui.click('Configure', ui.row(queue));
  await ui.save('Save', { 'Time to live': '10 min' });
  expect(await tenant.api('GET', '/ephemeral/queues')).toMatchObject({
    queues: [{ options: { maxLength: 50, ttlSeconds: 600 } }],
  });

  await ui.follow(queue);
  await expect(ui.row('screens').getByRole('cell')).toHaveText(['screens', '2', '0']);
  await ui.click('Clear');
  await ui.confirm('Clear queue', queue);
  await expect(ui.stat('Backlog')).toHaveText('0');
  await ui.click('Delete');
  await ui.confirm('Delete queue', queue);
  await expect(ui.main).toContainText('No ephemeral queues yet');
});
