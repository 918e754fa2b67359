import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { test as base, expect } from './support/fixtures';
import { withServer } from './support/server';

let published = 'something else';

/** Answers a DNS query with one TXT record. */
function answer(query: Buffer) {
  const headerSize = 12;
  const question = query.subarray(headerSize, query.indexOf(0, headerSize) + 5); // name, type and class
  return Buffer.concat([
    query.subarray(0, 2),
    Buffer.from('84000001000100000000', 'hex'), // authoritative, one question, one answer
    question,
    question,
    Buffer.from([0, 0, 0, 0, 0, published.length + 1, published.length]), // TTL and lengths
    Buffer.from(published),
  ]);
}

const test = base.extend({
  server: [
    async ({}, use) => {
      const dns = createSocket('udp4', (query, from) => dns.send(answer(query), from.port, from.address));
      await once(dns.bind(0, '127.0.0.1'), 'listening');
      await withServer({ QUEENGATE_ACME_RESOLVERS: `127.0.0.1:${dns.address().port}` }, async (server) => {
        await server.admin('POST', '/plans', { code: 'no-limits' });
        await use(server);
      });
      dns.close();
    },
    { scope: 'worker' },
  ],
});

test('add, verify and remove a custom domain', async ({ ui }) => {
  await ui.open('domains');
  await ui.click('New domain');
  await ui.submit('Add domain', { 'Host name': 'https://shop.example' });
  await expect(ui.dialog).toContainText('not a URL');
  await ui.submit('Add domain', { 'Host name': 'Shop.example' });
  await expect(ui.dialog).toContainText('_queengate.shop.example');
  await ui.submit('Verify', {});
  await expect(ui.dialog).toContainText(/no TXT record/i);
  await ui.expectAccessible();

  published = await ui.take('TXT value');
  await ui.click('Verify', ui.row(/shop.example.*Pending/));
  await ui.save('Verify', {});
  await ui.click('Remove', ui.row(/shop.example.*Verified/));
  await ui.confirm('Remove domain', 'shop.example');
  await expect(ui.page.getByText('No custom domains yet')).toBeVisible();
});
