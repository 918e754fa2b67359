// Uses the test server as an application's tests would. probe.py does the same; see test_helpers_test.go.
import assert from 'node:assert/strict';
import { Queengate } from '../../../typescript/dist/src/index.js';
import { startServer } from '../../../typescript/dist/src/testing/index.js';

const { CONFIG, GATEWAY, THEN } = process.env;
const server = await startServer({ config: CONFIG, downloadFrom: GATEWAY }).catch((error) => {
  console.log(`failed: ${error.message}`);
  process.exit();
});

async function useCluster(n) {
  const qg = await server.newCluster();
  await qg.queue('orders').push(n, { transactionId: 'same' });
  const [message, ...others] = await qg.queue('orders').pop({ waitMs: 60_000 });
  assert.deepEqual([message.data, others], [n, []]);
  if (!CONFIG) return;
  assert.equal((await qg.queue('orders').settings()).retryLimit, 7);
  const website = new Queengate({ url: qg.url, key: qg.keys.website });
  await website.queue('orders').push(n);
  await assert.rejects(website.queue('orders').pop(), { status: 403 });
}

if (THEN) await Promise.all([1, 2, 3].map(useCluster));
if (THEN === 'stop') {
  await Promise.all([server.stop(), server.stop()]);
  await assert.rejects(server.newCluster(), /has stopped/);
}
console.log('ok');
if (THEN === 'crash') process.kill(process.pid, 'SIGKILL');
