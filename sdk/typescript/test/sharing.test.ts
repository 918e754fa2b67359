// Shared requests and Node's dispatcher, against the server at URL. The tests change globals, so they run one at a time.
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { EventEmitter, once } from 'node:events';
import { it } from 'node:test';
import type { Queengate } from '../src/index.js';
import { type Dispatcher, nodeDispatcher } from '../src/runtime.js';
import type * as wire from '../src/wire.js';
import { connect } from './connect.js';

const qg = connect();
await qg.kv('start').get('k');
const dispatcher = nodeDispatcher();
assert.ok(dispatcher);
const dispatch = dispatcher.dispatch.bind(dispatcher);

/** Replaces the global dispatcher during `run`, as `setGlobalDispatcher` does. */
async function withDispatcher(replacement: Dispatcher['dispatch'], run: () => Promise<unknown>): Promise<void> {
  const key = Symbol.for('undici.globalDispatcher.1');
  Reflect.set(globalThis, key, { dispatch: replacement });
  await run().finally(() => Reflect.set(globalThis, key, dispatcher));
}

await it("shares pushes among a queue's handles, through the application's dispatcher", async (t) => {
  const name = crypto.randomUUID();
  const spy = t.mock.fn(dispatch);
  await withDispatcher(spy, () => Promise.all([1, 2, 3].map((n) => qg.queue(name).push(n))));
  assert.equal(spy.mock.callCount(), 1);
});

await it('divides 64 callers that keep pushing between two equal requests', async (t) => {
  const queue = qg.queue(crypto.randomUUID());
  const spy = t.mock.fn(dispatch);
  // No caller stops before all have pushed twice. Otherwise the slower request's 50 callers could be the only ones left.
  const pushes = Array<number>(64).fill(0);
  const keepPushing = async (_: number, caller: number) => {
    for (let n = 1; Math.min(...pushes) < 2; n++) {
      await queue.push(n);
      pushes[caller] = n;
    }
  };
  await withDispatcher(spy, () => Promise.all(pushes.map(keepPushing)));
  const sizes = spy.mock.calls.map(
    ({ arguments: [{ body = '' }] }) => (JSON.parse(body) as { items: [] }).items.length,
  );
  assert.equal(sizes[0], 50);
  assert.equal(Math.max(...sizes.slice(1)), 32);
});

await it('keeps the context of each caller for a key function, a fetch or a tracer', async (t) => {
  const caller = new AsyncLocalStorage<number>();
  const seen: unknown[] = [];
  const record = () => seen.push(caller.getStore());
  const check = async (client: Queengate) => {
    await Promise.all([1, 2, 3].map((n) => caller.run(n, () => client.queue('contexts').push(n))));
    assert.deepEqual(seen.splice(0), [1, 2, 3]);
  };
  const original = fetch;
  const wrapper = (url: string, init: RequestInit) => (record(), original(url, init));
  await check(connect({ key: () => (record(), process.env.KEY ?? '') }));
  await check(connect({ fetch: wrapper }));
  subscribe('undici:request:create', record);
  await check(qg).finally(() => unsubscribe('undici:request:create', record));
  t.mock.method(globalThis, 'fetch', wrapper);
  await check(qg);
});

await it('reports whether a cancelled push was sent', async () => {
  const queue = qg.queue(crypto.randomUUID());
  const [early, late] = [new AbortController(), new AbortController()];
  const calls = Promise.all([
    assert.rejects(queue.push('early', { signal: early.signal }), { code: 'aborted', outcome: 'none' }),
    assert.rejects(queue.push('late', { signal: late.signal }), { code: 'aborted', outcome: 'unknown' }),
    queue.push('other'),
  ]);
  early.abort();
  setImmediate(() => late.abort());
  await calls;
  assert.equal((await queue.pop({ waitMs: 60_000 })).map(({ data }) => data).join(), 'late,other');
});

await it('sends concurrent pushes with one id in separate requests', async (t) => {
  const queue = qg.queue(crypto.randomUUID());
  const spy = t.mock.fn(dispatch);
  await withDispatcher(spy, async () => {
    await Promise.all([1, 2, 3].map((n) => queue.push(n, { transactionId: 'same' })));
  });
  assert.equal(spy.mock.callCount(), 3);
});

await it('sends later pushes while a request hangs, and times that out', async (t) => {
  const queue = qg.queue(crypto.randomUUID());
  const spy = t.mock.fn(dispatch, () => true, { times: 2 });
  await withDispatcher(spy, async () => {
    const impatient = connect({ timeoutMs: 10, retryMs: 0 }).queue(queue.name);
    await assert.rejects(impatient.push(0), { code: 'connection_failed', outcome: 'unknown' });
    const stop = new AbortController();
    const hanging = assert.rejects(queue.push(1, { signal: stop.signal }), { code: 'aborted', outcome: 'unknown' });
    await new Promise(setImmediate);
    await queue.push(2);
    stop.abort();
    await hanging;
  });
});

await it('repeats only the undecided ack of a shared request, and gives a codec the payloads of each lease', async () => {
  const warnings: string[] = [];
  let injected = false;
  const failFirstAck = async (url: string, init: RequestInit) => {
    const request = url.includes('/ack') && (JSON.parse(init.body as string) as wire.AckBatchRequest);
    if (injected || !request || request.acknowledgments.length < 2) return fetch(url, init);
    injected = true;
    request.acknowledgments.shift();
    const text = await (await fetch(url, { ...init, body: JSON.stringify(request) })).text();
    return new Response(text.replace('[', '[{"success":false,"code":"database_unavailable","outcome":"none"},'));
  };
  const client = connect({ fetch: failFirstAck, logger: { warn: (text) => warnings.push(text) } });
  const queue = client.queue<string>(crypto.randomUUID(), { codec: { encode: String, decode: String } });
  const all = Array.from({ length: 32 }, (_, n) => `${n + 10}`);
  await queue.pushMany(all.map((data, n) => ({ data, partition: `p${n % 8}` })));
  const stop = new AbortController();
  const handled: string[] = [];
  const deadline = setTimeout(() => stop.abort(), 60_000);
  await queue.consume({ concurrency: 6, batch: 1, leaseMs: 3_600_000, signal: stop.signal }, ({ data }) => {
    if (handled.push(data) === all.length) stop.abort();
  });
  clearTimeout(deadline);
  assert.deepEqual([injected, handled.sort(), warnings.length], [true, all, 1]);
  assert.match(warnings.join(), /will retry/);
});

await it('keeps all workers in use if the plan refuses every poll but one', async () => {
  const stop = new AbortController();
  let refused = 0;
  const onePoll = async (url: string, init: RequestInit) => {
    if (!url.includes('/pop') || url.endsWith('timeout=30000')) return fetch(url, init);
    refused++;
    return new Response('', { status: 429, headers: { 'retry-after': '100' } });
  };
  const queue = connect({ fetch: onePoll }).queue(crypto.randomUUID());
  await queue.configure({ unordered: true });
  const options = { concurrency: 8, signal: stop.signal, stopTimeoutMs: 0 };
  const handlers = new EventEmitter();
  const consumer = queue.consume(options, () => new Promise(() => handlers.emit('start')));
  try {
    for (let n = 0; n < options.concurrency; n++) {
      await Promise.all([once(handlers, 'start', { signal: AbortSignal.timeout(60_000) }), queue.push(n)]);
    }
  } finally {
    stop.abort();
    await consumer;
  }
  assert.ok(refused <= 3, `${refused} polls did not wait for Retry-After`);
});

await it('does not repeat a shared push with retries off', async (t) => {
  const queue = connect({ timeoutMs: 10, retryMs: 0 }).queue(crypto.randomUUID());
  const hang = t.mock.fn(() => true);
  const fails = (transactionId: string) =>
    assert.rejects(queue.push(0, { transactionId }), { outcome: 'unknown', transactionIds: [transactionId] });
  await withDispatcher(hang, () => Promise.all(['a', 'b'].map(fails)));
  assert.equal(hang.mock.callCount(), 1);
});

await it('aborts a shared push when its last caller has left', async (t) => {
  const queue = qg.queue(crypto.randomUUID());
  const disconnect = t.mock.fn<(reason: Error) => void>();
  const hang: Dispatcher['dispatch'] = (_, handler) => handler.onConnect(disconnect);
  await withDispatcher(hang, async () => {
    const callers = [new AbortController(), new AbortController()];
    const calls = callers.map(({ signal }) => assert.rejects(queue.push(0, { signal }), { outcome: 'unknown' }));
    await new Promise(setImmediate);
    for (const [i, caller] of callers.entries()) {
      caller.abort();
      await calls[i];
      assert.equal(disconnect.mock.callCount(), i);
    }
  });
});
