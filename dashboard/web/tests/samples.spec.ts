import { execSync } from 'node:child_process';
import { expect, test } from './support/fixtures';

const keys: { preset: string; lists?: Record<string, string> }[] = [
  ...['Produce and consume', 'Full queue access', 'Producer', 'Consumer', 'Monitoring'].map((preset) => ({ preset })),
  { preset: 'Producer', lists: { 'Push to': 'orders' } },
  { preset: 'Consumer', lists: { 'Consume from': 'orders' } },
  { preset: 'Produce and consume', lists: { 'Push to': 'order*', 'Consume from': 'order*' } },
  { preset: 'Monitoring', lists: { 'Consume from': 'orders' } },
  { preset: 'Producer', lists: { 'KV namespaces': 'carts' } },
];

test('sample commands work, and leave the real queues as they are', async ({ ui, tenant }) => {
  await tenant.push('orders', 4);
  await tenant.consume('orders', 'workers', 1);
  async function realState() {
    const { queues } = await tenant.api<{ queues: { name: string }[] }>('GET', '/resources/queues');
    const { options, totals } = await tenant.api<Record<string, unknown>>('GET', '/resources/queues/orders');
    const groups = await tenant.api<{ name: string; queueName: string }[]>('GET', '/consumer-groups');
    return {
      options,
      totals,
      queues: queues.map((q) => q.name).filter((name) => name !== 'queengate-sample'),
      groups: groups.filter((g) => g.queueName !== 'queengate-sample').map((g) => `${g.name} of ${g.queueName}`),
    };
  }
  const before = await realState();
  expect(before.groups).toEqual(['workers of orders']);
  const env = { ...process.env, no_proxy: '*', KEY: tenant.key };
  const run = (command: string) => execSync(`${command} --fail-with-body`, { env, encoding: 'utf8' });

  await ui.open('start');
  for (const example of ['Push example', 'Consume example'])
    for (const command of (await ui.field(example).innerText()).trim().split('\n')) run(command);
  expect(await realState()).toEqual(before);

  await ui.open('keys');
  for (const { preset, lists } of keys) {
    await test.step(`${preset} ${JSON.stringify(lists ?? '')}`, async () => {
      await ui.click('New key');
      await ui.dialog.getByText('Restrict to some queues').click();
      await ui.submit('Create key', { Name: 'sample', [preset]: true, ...lists });
      run(await ui.take('Command'));
      expect(await realState()).toEqual(before);
    });
  }
});
