import { execFileSync } from 'node:child_process';
import { createPublicKey } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from './support/fixtures';
import { binary, freeAddress, start } from './support/server';

test('move a cluster to another cell @long', async ({ operator: ui, server, tenant }) => {
  execFileSync('psql', [server.postgres_dsn, '-c', 'CREATE DATABASE second']);
  const key = join(server.data, 'cell.pub');
  const secret = readFileSync(join(server.data, 'keys', 'cell.key'));
  writeFileSync(key, createPublicKey(secret).export({ type: 'spki', format: 'pem' }));
  const settings = {
    QUEENGATE_POSTGRES_DSN: server.postgres_dsn.replace(/\/\w+\?/, '/second?'),
    QUEENGATE_BROKER_CELL: 'second',
    QUEENGATE_BROKER_CELL_KEYS: key,
    QUEENGATE_BROKER_ENCRYPTION_KEY_FILE: join(server.data, 'keys', 'encryption.key'),
    QUEENGATE_BROKER_DRAIN_DELAY: '0s',
  };
  execFileSync(binary, ['migrate'], { env: settings });
  const address = await freeAddress();
  const broker = await start(['broker', '--broker', address, '--ops', 'off'], settings, 'broker is serving');
  try {
    await server.admin('POST', '/cells', { slug: 'second', base_url: `http://${address}`, class: 'dedicated' });
    await tenant.push('orders', 3);
    await ui.open('admin/clusters/detail', { id: tenant.slug });
    await ui.click('Move');
    await ui.submit('Check move', { 'Target cell': ['second'] });
    await expect(ui.dialog).toContainText('needs a shared cell');
    await ui.submit('Check move', { "Ignore the cell's class and capacity": true });
    await expect(ui.dialog).toContainText('Messages in ephemeral queues are lost');
    await ui.save('Start move');
    await expect(ui.row(`${tenant.slug}Move from local to second`)).toContainText(/Done.*\d ms/, { timeout: 60_000 });
    expect(await tenant.consume('orders', 'workers', 3)).toHaveLength(3);

    // The other tests share this server, and expect one cell.
    await server.admin('POST', `/clusters/${tenant.slug}/move`, { cell: 'local', force: true });
    await expect(ui.row(`${tenant.slug}Move from second to local`)).toContainText('Done', { timeout: 60_000 });
    await server.admin('DELETE', '/cells/second');
  } finally {
    await broker.stop();
  }
});
