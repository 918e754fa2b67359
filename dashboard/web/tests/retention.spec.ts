// The forms and examples follow the plan's rules on retention.
import { execSync } from 'node:child_process';
import { expect, test, type Tenant } from './support/fixtures';
import type { Server } from './support/server';

async function setCeiling(server: Server, { slug, api }: Tenant, unbounded_retention: string) {
  await server.admin('PATCH', `/clusters/${slug}`, { overrides: { max_retention_seconds: 1800 }, unbounded_retention });
  const tooLong = { queue: 'probe', options: { retentionSeconds: 1801 } };
  await expect(() => expect(api('POST', '/configure', tooLong)).rejects.toThrow('status 403')).toPass();
}

test('after a save, the options show the ceiling that the server has kept', async ({ ui, tenant, server }) => {
  await setCeiling(server, tenant, 'ceiling');
  await tenant.push('orders');
  await ui.open('queues/detail', { queue: 'orders', tab: 'options' });
  await ui.fill({ Retention: '0' });
  await ui.field('Retention').press('Enter');
  await ui.save('Save options');
  await ui.expectToast('Retention was limited to 30 minutes');
  await expect(ui.field('Retention')).toHaveValue('30 min');
});

test('a retention that the plan would refuse is not previewed', async ({ ui, tenant, server }) => {
  await tenant.push('orders');
  await setCeiling(server, tenant, 'refuse');
  await ui.open('queues/detail', { queue: 'orders', tab: 'activity' });
  await ui.click('Set retention');
  await ui.submit('Preview', { 'Completed retention': '1h' });
  await ui.expectError('Completed retention: must be at most 30 min');
  await ui.submit('Preview', { 'Completed retention': '1m' });
  await ui.expectError('has no retention');
  await ui.click('Cancel');

  await ui.follow('Options');
  await ui.submit('Review changes', { 'Retry limit': '7' });
  await ui.expectError('Retention: your plan requires one, of at most 30 minutes.');
  await ui.submit('Review changes', { Retention: '31m' });
  await ui.expectError('Retention: your plan allows at most 30 minutes.');
  await expect(ui.field('Retention')).toBeFocused();
  await ui.submit('Review changes', { Retention: '30m' });
  await ui.save('Save options');
});

test('a ceiling in shadow mode refuses nothing', async ({ ui, tenant, server }) => {
  const shadow = { overrides: { max_retention_seconds: 60 }, modes: { retention: 'shadow' } };
  await server.admin('PATCH', `/clusters/${tenant.slug}`, { ...shadow, unbounded_retention: 'refuse' });
  await tenant.push('orders');
  await ui.open('queues/detail', { queue: 'orders', tab: 'options' });
  await ui.submit('Review changes', { Retention: '1h' });
  await expect(ui.dialog).toContainText('No stored message would be deleted now.');
});

test('new queues and examples work on a plan that refuses queues without retention', async ({ ui, tenant, server }) => {
  await setCeiling(server, tenant, 'refuse');
  await ui.open('queues');
  await ui.click('New queue');
  await expect(ui.field('Retention')).toHaveValue('30 min');
  await ui.save('Create queue', { Name: 'orders', Retention: '20m', 'Delete completed messages': false });
  expect(await tenant.api('GET', '/resources/queues/orders')).toMatchObject({
    options: { retentionEnabled: true, retentionSeconds: 1200, completedRetentionSeconds: 0 },
  });

  const env = { ...process.env, no_proxy: '*', KEY: tenant.key };
  const run = (command: string) => execSync(`${command} --fail-with-body`, { env, encoding: 'utf8' });
  await ui.open('keys');
  for (const preset of ['Producer', 'Consumer']) {
    await ui.click('New key');
    await ui.submit('Create key', { Name: 'sample', [preset]: true });
    run(await ui.take('Command'));
  }

  await ui.open('start');
  await expect(ui.main).toContainText('no message for more than 30 minutes');
  for (const command of (await ui.field('Push example').innerText()).trim().split('\n')) run(command);
  expect(run((await ui.field('Consume example').innerText()).trim())).toContain('"hello":"world"');
  const options = {
    Go: '{Retention: new(1800 * time.Second), ',
    TypeScript: '{ retentionSeconds: 1800, ',
    Python: '(retention=1800, ',
  };
  for (const [language, text] of Object.entries(options)) {
    await ui.follow(language);
    await expect(ui.field('Push example')).toContainText(text);
  }
});
