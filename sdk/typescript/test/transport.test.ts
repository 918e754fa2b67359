// Slots, deadlines and connections, without a Queengate server. Fake timers skip the minutes that some rules take.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { it } from 'node:test';
import { now } from '../src/clock.js';
import { Retry } from '../src/retry.js';
import type { Dispatcher } from '../src/runtime.js';
import { GENERAL_SLOTS, Slots, type SlotTimeoutError } from '../src/slots.js';
import { sleep } from '../src/time.js';
import { Transport } from '../src/transport.js';
import { connect } from './connect.js';

const url = 'http://localhost';
const turn = () => new Promise(setImmediate);

/** Returns a client whose requests never end, and their signals. */
function silentClient() {
  const requests: RequestInit['signal'][] = [];
  return { requests, client: connect({ url, fetch: (_, { signal }) => new Promise(() => requests.push(signal)) }) };
}

await it('grants slots in order of arrival, also after the queue was empty', async () => {
  const slots = new Slots(1);
  for (let round = 0; round < 2; round++) {
    assert.deepEqual([slots.tryAcquire(), slots.tryAcquire()], [true, false]);
    const [first, cancelled, last] = [slots.wait(60_000), slots.wait(60_000), slots.wait(60_000)];
    cancelled.abort(new Error('cancelled'));
    await assert.rejects(cancelled.result);
    for (const { result } of [first, last]) {
      slots.release(200);
      assert.equal(slots.tryAcquire(), false);
      await result;
    }
    slots.release(200);
  }
});

await it('waits for a slot for one timeout without progress, and for ten minutes with it', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const waitBehind = async (status: number) => {
    const slots = new Slots(1);
    slots.tryAcquire();
    for (let n = 0; n < 20; n++) slots.wait(120_000).result.catch(() => undefined);
    const began = now();
    let waitedMs = 0;
    let error: SlotTimeoutError | undefined;
    slots.wait(120_000).result.catch((reason: unknown) => {
      error = reason as SlotTimeoutError;
      waitedMs = now() - began;
    });
    while (!error) {
      slots.release(status);
      for (let seconds = 0; seconds < 60; seconds++) {
        const second = sleep(1000);
        t.mock.timers.tick(1000);
        await second;
      }
    }
    const retried = new Retry(1000).next(error, false) !== undefined;
    return [Math.round(waitedMs / 60_000), error.outcome, retried];
  };
  assert.deepEqual(await waitBehind(503), [2, 'none', true]);
  assert.deepEqual(await waitBehind(429), [10, 'none', false]);
});

await it('ends the wait for a slot when the caller cancels', async () => {
  const { client, requests } = silentClient();
  const stop = new AbortController();
  const calls = Array.from({ length: GENERAL_SLOTS + 1 }, (_, n) =>
    assert.rejects(client.queue('q').push(n, { signal: stop.signal }), {
      code: 'aborted',
      outcome: n < GENERAL_SLOTS ? 'unknown' : 'none',
    }),
  );
  await turn();
  stop.abort();
  await Promise.all(calls);
  assert.equal(requests.filter((signal) => signal?.aborted).length, GENERAL_SLOTS);
});

await it('lets a refused connection postpone the loss of an unordered lease only', async () => {
  const refuse = () => Promise.reject(new Error('connect ECONNREFUSED 127.0.0.1:1'));
  const noRoute = () => Promise.reject(new Error('connect ENETUNREACH 127.0.0.1:1'));
  const cases = [
    [{ fetch: refuse }, true],
    [{ fetch: noRoute }, false],
    [{ key: refuse }, false],
  ] as const;
  for (const [options, postponed] of cases) {
    const transport = new Transport({ url, retryMs: 0, ...options });
    await assert.rejects(transport.send({ method: 'POST', path: '/lease/1/extend', underLease: true }));
    const renewedAt = now() - 301_000;
    const kept = [true, false].map((unordered) => transport.leaseDeadline(renewedAt, 300_000, unordered) > now());
    assert.deepEqual(kept, [postponed, false]);
  }
});

await it('lets outage reports postpone the loss of a lease by at most ten minutes', () => {
  const transport = new Transport({ url });
  const time = Math.floor(now());
  transport.recordOutage('internal');
  assert.equal(transport.leaseDeadline(time - 60_000, 30_000), time - 30_000);
  transport.recordOutage('database_unavailable');
  assert.ok(transport.leaseDeadline(time - 60_000, 30_000) >= time + 30_000);
  assert.equal(transport.leaseDeadline(time - 630_000, 30_000), time);
});

await it('uses no pooled connection after a timeout', async (t) => {
  const sockets = new Set<Socket>();
  const server = createServer({ keepAliveTimeout: 60_000 }, (request, response) => {
    if (request.url?.endsWith('/silent')) return; // on a busy machine, it arrives during the next burst
    sockets.add(request.socket);
    response.end('{}');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const transport = new Transport({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, retryMs: 0 });
  const burst = async () => {
    sockets.clear();
    await Promise.all(Array.from({ length: 8 }, () => transport.send({ method: 'GET', path: '/' })));
    return [...sockets];
  };
  const pooled = await burst();
  await assert.rejects(transport.send({ method: 'GET', path: '/silent', timeoutMs: 50 }));
  assert.equal((await burst()).filter((socket) => pooled.includes(socket)).length, 0);
});

await it('keeps working after a timeout with a dispatcher that needs the exact origin', async (t) => {
  const key = Symbol.for('undici.globalDispatcher.1');
  const original: unknown = Reflect.get(globalThis, key);
  t.after(() => Reflect.set(globalThis, key, original));
  for (const isMockActive of [false, true]) {
    const origins: string[] = [];
    const dispatch: Dispatcher['dispatch'] = ({ origin }, handler) => {
      if (origins.push(origin) === 1) return;
      if (origin !== url) throw new Error('unknown origin');
      handler.onHeaders(204, []);
      handler.onComplete();
    };
    Reflect.set(globalThis, key, { dispatch, isMockActive });
    await new Transport({ url }).send({ method: 'GET', path: '/', timeoutMs: 20 });
    assert.deepEqual(origins, isMockActive ? [url, url] : [url, `${url}:80`, url]);
  }
});

await it('suspects the path of a url that has never worked', async () => {
  const docs = '/docs/reference/errors#route_blocked';
  const blocked = () => Response.json({ error: 'not served', code: 'route_blocked', docs }, { status: 404 });
  const sender = (path: string, ...responses: Response[]) => {
    const transport = new Transport({ url: url + path, fetch: () => Promise.resolve(responses.shift() as Response) });
    return () => transport.send({ method: 'POST', path: '/push' });
  };
  await assert.rejects(sender('/api/v1', blocked()), { message: /^not served; check the url/, docsUrl: undefined });
  await assert.rejects(sender('/dashboard', new Response('', { status: 405 })), { message: /^HTTP 405; check the/ });
  await assert.rejects(sender('/', blocked()), { message: 'not served', docsUrl: url + docs });
  const behindProxy = sender('/prefix', Response.json({}), blocked());
  await behindProxy();
  await assert.rejects(behindProxy, { message: 'not served', docsUrl: `${url}/prefix${docs}` });
});

await it('does not claim that nothing changed when configure finds an ignored setting', async () => {
  const client = connect({ url, fetch: () => Promise.resolve(Response.json({ options: { retryLimit: 5 } })) });
  const configuring = client.queue('q').configure({ retryLimit: 5, unordered: true });
  await assert.rejects(configuring, { code: 'invalid_argument', outcome: 'unknown' });
});

await it('does not send a batch size again that the plan has refused', async () => {
  const sizes: number[] = [];
  const fetch = (_: string, { body }: RequestInit) => {
    const { items } = JSON.parse(body as string) as { items: { payload: number }[] };
    sizes.push(items.length);
    const refusal = { error: 'too many', code: 'batch_exceeds_burst', limit: { name: 'msgs' } };
    const results = items.map(({ payload }) => ({ status: 'queued', offset: payload }));
    return Promise.resolve(items.length > 2 ? Response.json(refusal, { status: 413 }) : Response.json(results));
  };
  const items = Array.from({ length: 8 }, (_, data) => ({ data }));
  const results = await connect({ url, fetch }).queue('q').pushMany(items);
  assert.deepEqual(sizes, [8, 4, 2, 2, 2, 2]);
  assert.deepEqual(
    results.map(({ offset }) => ({ data: offset })),
    items,
  );
});

await it('keeps the order of writes to an id when a waiting call is aborted', async () => {
  const { requests, client } = silentClient();
  const [first, second, third] = [new AbortController(), new AbortController(), new AbortController()];
  const push = (signal: AbortSignal) => client.queue('q').push(1, { transactionId: 'x', delayMs: 1, signal });
  const sent = client.transaction((tx) => tx.push('q', 1, { transactionId: 'x' }), { signal: first.signal });
  const [waiting, last] = [push(second.signal), push(third.signal)];
  second.abort();
  await assert.rejects(waiting, { code: 'aborted', outcome: 'none', transactionIds: ['x'] });
  await turn();
  assert.equal(requests.length, 1);
  first.abort();
  await assert.rejects(sent, { outcome: 'unknown' });
  await turn();
  assert.equal(requests.length, 2);
  third.abort();
  await assert.rejects(last, { outcome: 'unknown' });
});
