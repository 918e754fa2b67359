import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { Handler } from '../src/index.js';
import { testMessage } from '../src/testing/index.js';
import { Transaction } from '../src/transaction.js';
import { connect } from './connect.js';

const qg = connect();
const invalid = { code: 'invalid_argument' };

void it('is a first delivery, unless its fields say otherwise', () => {
  const first = testMessage({ id: 7 }, { queue: undefined });
  assert.deepEqual([first.data.id, first.deliveryAttempt, first.queue, first.signal.aborted], [7, 1, 'test', false]);
  assert.deepEqual([first.committed, first.writes], [false, []]);
  assert.notEqual(first.transactionId, testMessage(1).transactionId);
  const last = testMessage(1, { lastAttempt: true, signal: AbortSignal.abort() });
  assert.deepEqual([last.lastAttempt, last.signal.aborted], [true, true]);
  // @ts-expect-error a misspelled field
  assert.throws(() => testMessage(1, { attempt: 2 }), invalid);
});

void it('records every step of a commit, with payloads in their JSON form', async () => {
  const lock = await qg.lock(crypto.randomUUID(), { ttlMs: 1000 });
  assert.ok(lock);
  const prices = qg.queue('prices', { codec: { encode: (n: number) => `"${n} EUR"`, decode: parseFloat } });
  const handler: Handler<{ at: Date }> = (m) =>
    m.commit((tx) => {
      tx.once('billed', 'a', { ttlMs: 1000 }).guard(lock);
      tx.push('bills', m.data, { partition: 'ann' }).push(prices, 5);
      tx.put('last', 'b', m.data.at, { ttlMs: Infinity }).incr('totals', 'c', 2, { ttlMs: 1000, max: 9 });
      tx.delete('carts', 'd').schedule(prices, 'e', 6, { delayMs: 10 }).cancelTimer(prices, 'f');
    });
  const m = testMessage({ at: new Date(0) });
  assert.deepEqual(await handler(m), { alreadyDone: false });
  const at = '1970-01-01T00:00:00.000Z';
  assert.deepEqual(m.writes, [
    { op: 'once', namespace: 'billed', key: 'a', ttlMs: 1000 },
    { op: 'guard', lock },
    { op: 'push', queue: 'bills', data: { at }, partition: 'ann' },
    { op: 'push', queue: 'prices', data: '5 EUR' },
    { op: 'put', namespace: 'last', key: 'b', value: at, ttlMs: Infinity },
    { op: 'incr', namespace: 'totals', key: 'c', delta: 2, ttlMs: 1000, max: 9 },
    { op: 'delete', namespace: 'carts', key: 'd' },
    { op: 'schedule', queue: 'prices', key: 'e', data: '6 EUR', delayMs: 10 },
    { op: 'cancelTimer', queue: 'prices', key: 'f' },
  ]);
  const notSteps = ['constructor', 'hasTimers', 'empty', 'commit'];
  const steps = Object.getOwnPropertyNames(Transaction.prototype).filter((name) => !notSteps.includes(name));
  assert.deepEqual(new Set(m.writes.map(({ op }) => op)), new Set(steps));
});

void it('refuses what a real commit refuses, and then records nothing', async () => {
  const m = testMessage(1);
  await assert.rejects(
    m.commit((tx) => tx.push('a', 1).push('a', NaN)),
    invalid,
  );
  assert.equal(m.committed, false);
  await m.commit(() => undefined);
  await assert.rejects(
    m.commit((tx) => tx.push('a', 1)),
    /already acknowledged/,
  );
  assert.deepEqual([m.committed, m.writes], [true, []]);
});
