import { expect, test } from './support/fixtures';
import { client } from './support/server';

test('each preset allows what it says, and the default cannot configure', async ({ ui, server }) => {
  const requests: Record<string, [method: string, path: string, body?: object]> = {
    push: ['POST', '/v1/push', { items: [{ queue: 'orders', payload: 1 }] }],
    pop: ['GET', '/v1/pop/queue/orders?wait=false'],
    list: ['GET', '/v1/resources/queues'],
    configure: ['POST', '/v1/configure', { queue: 'orders', options: {} }],
    keys: ['GET', '/console/keys'],
  };
  await ui.open('keys');
  for (const [preset, allowed] of Object.entries({
    'Produce and consume': ['push', 'pop'],
    'Full queue access': ['push', 'pop', 'list', 'configure'],
    Producer: ['push'],
    Consumer: ['pop'],
    Monitoring: ['list'],
  })) {
    await ui.click('New key');
    await expect(ui.field('Produce and consume')).toBeChecked();
    // A scope that was selected under Custom must not reach the key of a preset.
    await ui.submit('Create key', { Name: preset, Custom: true, keys: true, [preset]: true });
    const api = client(`${server.gateway_url}/api`, await ui.take('Key'));
    for (const [name, request] of Object.entries(requests)) {
      if (allowed.includes(name)) await api(...request);
      else await expect(api(...request), `${preset}: ${name}`).rejects.toThrow('status 403');
    }
  }
});
