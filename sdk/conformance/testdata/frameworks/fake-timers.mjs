// Uses the SDK under fake timers that nobody advances. Usage: node fake-timers.mjs sinon|node before|during
// The second argument says when the SDK is loaded.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { mock } from 'node:test';
import sinon from 'sinon';

const [library, loaded] = process.argv.slice(2);
const load = () => createRequire(import.meta.url)('../../../typescript/dist/cjs/index.js');

function fakeTimers() {
  if (library === 'node') {
    mock.timers.enable();
    return () => mock.timers.reset();
  }
  const clock = sinon.useFakeTimers();
  return () => clock.restore();
}

function connect(options) {
  const { Queengate } = load();
  return new Queengate({ url: process.env.URL, key: process.env.KEY, ...options }).queue(crypto.randomUUID());
}

async function useEveryTimer(queue) {
  console.log('pushing');
  await queue.push(0);
  await Promise.all([queue.push(1), queue.push(2)]);
  const { result } = await queue.batcher().add(3);
  assert.equal((await result).status, 'queued');

  console.log('consuming');
  const stop = new AbortController();
  const handled = [];
  await queue.consume({ concurrency: 8, batch: 2, signal: stop.signal }, ({ data }) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 110); // the consumer pauses after a block
    if (handled.push(data) === 4) stop.abort();
  });
  assert.deepEqual(handled, [0, 1, 2, 3]);

  console.log('timing out and retrying');
  const silent = connect({ fetch: () => new Promise(() => {}), timeoutMs: 10, retryMs: 100 });
  await assert.rejects(silent.push(0), { code: 'connection_failed' });
}

if (loaded === 'before') load();
const restore = fakeTimers();
const queue = connect();
await useEveryTimer(queue);
const lingering = await connect().batcher().add(0);
restore();
assert.equal((await lingering.result).status, 'queued');
await useEveryTimer(queue);
process.exit(); // Node's fetch never marks a connection as idle if it was used under a fake setImmediate
