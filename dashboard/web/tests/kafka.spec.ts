import { execFileSync, spawn } from 'node:child_process';
import { expect, test } from './support/fixtures';
import { sql } from './support/server';

test('a Kafka group shows its members and its lag, and a record its key', async ({ server, tenant, ui }) => {
  const settings = ['security.protocol=SASL_PLAINTEXT', 'sasl.mechanism=PLAIN', 'sasl.username=any'];
  const login = [...settings, `sasl.password=${tenant.key}`].flatMap((setting) => ['-X', setting]);
  login.push('-b', server.kafka_addr);
  const produce = (input: string) => execFileSync('kcat', [...login, '-P', '-t', 'orders', '-K='], { input });
  const join = [...login, '-q', '-G', 'billing', '-X', 'auto.offset.reset=earliest', '-X', 'enable.auto.commit=true'];

  produce('ada=first\n');
  execFileSync('kcat', [...join, '-e', 'orders']);
  produce('bob=second\neve=third\n');
  await ui.open('groups/detail', { group: 'billing', queue: 'orders' });
  await expect(ui.stat('Backlog')).toContainText('2');
  await expect(ui.stat('Last poll')).toContainText(/just now|ago/);

  const member = spawn('kcat', [...join, 'orders'], { stdio: 'ignore' });
  try {
    await expect(async () => {
      expect(await tenant.api('GET', '/consumer-groups')).toMatchObject([{ kafka: { state: 'Stable' } }]);
    }).toPass();
    await ui.open('groups');
    await expect(ui.row('billing')).toContainText('Kafka: 1 member');
  } finally {
    member.kill();
  }

  const { messages } = await tenant.api<{ messages: [{ partitionId: string }] }>('GET', '/messages?queue=orders');
  await ui.open('messages/detail', { partition: messages[0].partitionId, offset: '0' });
  await expect(ui.main).toContainText('"key": "ada"');
});

test('a topic with cleanup.policy=compact says that it keeps old values', async ({ server, tenant, ui }) => {
  await tenant.push('changelog', 1);
  sql(server, "UPDATE queen.queues SET cleanup_policy = 'compact' WHERE name = 'changelog'");
  await ui.open('queues/detail', { queue: 'changelog' });
  await expect(ui.main).toContainText('Old values of a key are not removed, and count as storage');
});
