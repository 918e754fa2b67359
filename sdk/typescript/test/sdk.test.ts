// What only this SDK has, against the server at URL. The conformance suite covers the behaviour that all SDKs share.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  AuthenticationError,
  InvalidRequestError,
  Later,
  LeaseLostError,
  type Message,
  type PopOptions,
  type QueengateError,
  Reject,
  TransactionError,
} from '../src/index.js';
import { connect } from './connect.js';

const qg = connect();
const waiting: PopOptions = { waitMs: 60_000 };
const invalid = { code: 'invalid_argument' };

async function filled<T>(payloads: T[], client = qg) {
  const queue = client.queue<T>(crypto.randomUUID());
  await queue.pushMany(payloads.map((data) => ({ data })));
  return queue;
}

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

await describe('the SDK', { concurrency: true }, () => {
  void it('settles popped messages only in order', async () => {
    const queue = await filled(['a', 'b', 'c', 'd']);
    const [a, b, c, d] = await queue.pop(waiting);
    assert.ok(a && b && c && d);
    await assert.rejects(b.ack(), invalid);
    await assert.rejects(b.reject('early'), invalid);
    await assert.rejects(queue.ack([a, c]), invalid);
    await a.extend(120_000);
    await a.ack();
    await b.commit((tx) => tx.push(queue, 'e'));
    await c.fail(new Error('try again'), { delayMs: 1 });
    await assert.rejects(d.ack(), LeaseLostError);
    await assert.rejects(d.extend(1000), LeaseLostError);
    const again = await queue.pop(waiting);
    assert.deepEqual(
      again.map((message) => message.data),
      ['c', 'd', 'e'],
    );
    await again[0]?.release();
    assert.equal((await queue.pop(waiting))[0]?.deliveryAttempt, 3);
  });

  void it('commits a transaction with the ack of several messages', async () => {
    const queue = await filled(['a', 'b', 'c', 'd', 'e']);
    const output = qg.queue<string>(crypto.randomUUID());
    const messages = await queue.pop(waiting);
    const handOn = (batch: typeof messages, marker: string = crypto.randomUUID()) =>
      queue.commit(batch, (tx) => {
        tx.once(queue.name, marker, { ttlMs: 600_000 });
        for (const { data } of batch) tx.push(output, data, { transactionId: data });
      });
    assert.deepEqual(await queue.commit([], () => undefined), { alreadyDone: false });
    await assert.rejects(handOn(messages.slice(1, 3)), invalid);
    await assert.rejects(handOn(messages.filter(({ data }) => data !== 'b')), invalid);
    assert.deepEqual(await handOn(messages.slice(0, 2), 'first'), { alreadyDone: false });
    await assert.rejects(handOn(messages.slice(1, 3)), invalid);
    assert.deepEqual(await handOn(messages.slice(2, 3), 'first'), { alreadyDone: true });

    await output.push('earlier e', { transactionId: 'e' });
    await assert.rejects(handOn(messages.slice(3)), TransactionError);
    await messages[3]?.release();
    const payloads = async (of: typeof queue) => (await of.pop(waiting)).map(({ data }) => data);
    assert.deepEqual(await payloads(queue), ['d', 'e']);
    assert.deepEqual(await payloads(output), ['a', 'b', 'earlier e']);
  });

  void it('lets the caller reject a popped payload that does not decode, and redrive it', async () => {
    const { name } = await filled([{ n: 1.5 }]);
    const queue = qg.queue(name, { codec: { encode: String, decode: BigInt } });
    const [message] = await queue.pop(waiting);
    assert.throws(() => message?.data, Reject);
    await message?.reject('not an integer');
    const letter = (await queue.deadLetters.list().next()).value;
    assert.deepEqual([letter?.json, letter?.error], ['{"n":1.5}', 'not an integer']);

    const { id } = await queue.deadLetters.redrive({ error: 'integer' });
    assert.deepEqual((await qg.queue(name).pop(waiting))[0]?.data, { n: 1.5 });
    const { moved, remaining } = await queue.deadLetters.redriveStatus(id);
    assert.equal(moved + remaining, 1);
  });

  void it('refuses a payload that parse refuses, on every way to push', async () => {
    const cause = new Error('want a positive number');
    const parse = (value: unknown) => {
      if (typeof value !== 'number' || value <= 0) throw cause;
      return value;
    };
    const queue = qg.queue(crypto.randomUUID(), { parse });
    const batcher = queue.batcher();
    const later = { delayMs: 3_600_000 };
    const ways: ((data: number) => Promise<unknown>)[] = [
      (data) => queue.push(data),
      (data) => queue.push(data, later),
      (data) => queue.pushMany([{ data: 1 }, { data }]),
      (data) => batcher.add(data).then(() => batcher.flush()),
      (data) => queue.timers.schedule('a', data, later),
      (data) => qg.transaction((tx) => tx.push(queue, 1).push(queue, data)),
      (data) => qg.transaction((tx) => tx.push(queue, data, later)),
      (data) => qg.transaction((tx) => tx.schedule(queue, 'b', data, later)),
      (data) => qg.schedules.put(queue.name, { queue, cron: '0 0 1 1 *', data, paused: true }),
    ];
    for (const push of ways) await assert.rejects(push(-1), { ...invalid, cause, message: /want a positive number/ });
    assert.deepEqual([await queue.pop(), await queue.timers.get('a')], [[], null]);
    for (const push of ways) await push(2);
    assert.deepEqual(
      (await queue.pop(waiting)).map(({ data }) => data),
      [2, 1, 2, 2, 1, 2],
    );
    assert.equal((await qg.schedules.get(queue.name))?.queue, queue.name);
  });

  void it('gives parse the JSON form of a push, and sends the original', async () => {
    const seen: unknown[] = [];
    const parse = (value: unknown): object => {
      seen.push(structuredClone(value));
      return Object.assign(value as object, { added: true });
    };
    const original = { at: new Date(0), id: 2n ** 60n, absent: undefined };
    const json = { at: '1970-01-01T00:00:00.000Z', id: 2n ** 60n };
    const name = crypto.randomUUID();
    await qg.queue(name, { parse }).push(original);
    assert.ok(!('added' in original));
    const codec = { encode: () => '"text"', decode: (text: string) => ({ text }) };
    await qg.queue<object>(name, { codec, parse }).push({});
    const asyncParse = (): unknown => Promise.reject(new Error('too late'));
    await qg.queue(name, { parse: asyncParse }).push('async');
    assert.deepEqual(seen, [json, { text: '"text"' }]);
    assert.deepEqual(
      (await qg.queue(name).pop(waiting)).map(({ data }) => data),
      [json, 'text', 'async'],
    );
  });

  void it('commits under a lock only while it is held', async () => {
    const ns = crypto.randomUUID();
    const lock = await qg.lock(ns, { ttlMs: 600_000 });
    assert.ok(lock && (await lock.renew()));
    const count = () =>
      qg.transaction((tx) => tx.guard(lock).incr(ns, 'n', 1, { ttlMs: Infinity }).delete(ns, 'absent'));
    await count();
    assert.equal(await lock.release(), true);
    await assert.rejects(count(), TransactionError);
    assert.deepEqual([await lock.renew(), await lock.release()], [false, false]);
    const entry = await qg.kv(ns).get('n');
    assert.deepEqual([entry?.value, entry?.expiresAt], [1, null]);
    assert.equal((await qg.kv(ns).incr('n', 1, { ttlMs: 1000, max: 1 })).applied, false);
  });

  void it('schedules at a time and cancels in a transaction', async () => {
    const queue = qg.queue(crypto.randomUUID());
    const at = new Date(Date.now() + 3_600_000);
    assert.ok((await queue.timers.schedule('k', 1, { at })).deliverAt >= new Date(at.getTime() - 10));
    await qg.transaction((tx) => tx.cancelTimer(queue, 'k'));
    assert.equal(await queue.timers.get('k'), null);
  });

  void it("checks a transaction's payloads against the type of their queue", async () => {
    const queue = qg.queue<{ n: number }>(crypto.randomUUID());
    // @ts-expect-error n is not a number
    await qg.transaction((tx) => tx.push(queue, { n: 'one' }));
  });

  void it('reads settings and deletes a queue', async () => {
    const queue = qg.queue(crypto.randomUUID());
    await queue.configure({ retryBackoffMs: 500 });
    assert.equal((await queue.settings()).retryBackoffMs, 500);
    await queue.delete();
    await assert.rejects(queue.settings(), { status: 404 });
  });

  void it('reports a setting that the server does not know, and applies the others', async () => {
    const queue = qg.queue(crypto.randomUUID());
    const changes = { retryLimit: 7, retryLimt: 1 };
    await assert.rejects(queue.configure(changes), { ...invalid, outcome: 'unknown', message: /retryLimt/ });
    assert.equal((await queue.settings()).retryLimit, 7);
  });

  void it('enables completed retention with one setting, and keeps the others', async () => {
    const queue = qg.queue(crypto.randomUUID());
    const before = await queue.configure({ retryLimit: 7 });
    const after = await queue.configure({ completedRetentionMs: 60_000 });
    assert.deepEqual(after, { ...before, completedRetentionSeconds: 60 });
    for (const wrong of [{ completedRetentionMs: 0 }, { retentionEnabled: false }, { completedRetentionSeconds: 1 }]) {
      await assert.rejects(queue.configure({ completedRetentionMs: 1000, ...wrong }), invalid);
    }
  });

  void it('accepts the settings that it has returned', async () => {
    const queue = qg.queue(crypto.randomUUID());
    const settings = await queue.configure({ completedRetentionMs: 60_000 });
    assert.deepEqual(await queue.configure(settings), settings);
  });

  void it('keeps the digits of large integers wherever it stores JSON', async () => {
    const data = { id: 9007199254740993n, others: [-(2n ** 64n), 1e21, 0.1, '9007199254740993'] };
    const name = crypto.randomUUID();
    const queue = qg.queue(name);
    const kv = qg.kv(name);
    await queue.push(data);
    const [first] = await queue.pop({ waitMs: 30_000 });
    assert.deepEqual(first?.data, data);
    await first.commit((tx) => {
      tx.push(queue, first.data);
      tx.put(name, 'committed', first.data, { ttlMs: 60_000 });
    });
    for await (const job of queue.jobs.list('waiting')) assert.deepEqual(job.data, data);
    const [forwarded] = await queue.pop({ waitMs: 30_000 });
    assert.deepEqual(forwarded?.data, data);
    await forwarded.reject('dead');
    assert.deepEqual((await queue.deadLetters.list().next()).value?.data, data);
    assert.deepEqual((await kv.get('committed'))?.value, data);
    assert.deepEqual((await kv.put('put', data, { ttlMs: 60_000 })).value, data);
    await queue.timers.schedule('timer', data, { delayMs: 3_600_000 });
    assert.deepEqual((await queue.timers.get('timer'))?.data, data);
    await qg.schedules.put(name, { queue: name, cron: '0 0 1 1 *', data });
    assert.deepEqual((await qg.schedules.get(name))?.data, data);
  });

  void it('retries a message whose commit fails after the handler has returned', async () => {
    const queue = await filled(['a']);
    await queue.push('taken', { partition: 'other', transactionId: 'taken' });
    const stop = new AbortController();
    const failures: number[] = [];
    const backoff = (n: number) => failures.push(n);
    await queue.consume({ partition: 'Default', signal: stop.signal, backoff }, (message) => {
      if (message.deliveryAttempt === 1) throw new Later(1);
      if (message.deliveryAttempt === 4) stop.abort();
      else void message.commit((tx) => tx.push(queue, 'x', { partition: 'other', transactionId: 'taken' }));
    });
    assert.deepEqual(failures, [1, 2]);
  });

  void it('sends completions while a later handler still runs', async () => {
    let acked: () => void;
    const ack = new Promise<void>((resolve) => (acked = resolve));
    const client = connect({ fetch: (url, init) => fetch(url, init).finally(() => url.includes('/ack') && acked()) });
    const queue = await filled(['quick', 'slow'], client);
    const stop = new AbortController();
    await queue.consume({ signal: stop.signal }, async ({ data }) => {
      if (data === 'slow') await ack.then(() => stop.abort());
    });
    assert.deepEqual(await queue.pop(), []);
  });

  void it('gives a codec the payloads of batches that come with an ack or after a commit', async () => {
    const { name } = await filled([1, 2, 3]);
    const queue = qg.queue<string>(name, { codec: { encode: String, decode: (json) => json } });
    const stop = new AbortController();
    const texts: string[] = [];
    await queue.consume({ batch: 1, signal: stop.signal }, async (message) => {
      if (texts.push(message.data) === 3) stop.abort();
      if (message.data === '2') await message.commit((tx) => tx.push(`${name}-out`, { data: 4 }));
    });
    assert.deepEqual(texts, ['1', '2', '3']);
  });

  void it('lets timers run between synchronous handlers', async () => {
    const queue = await filled(['blocks', 'skipped']);
    const stop = new AbortController();
    const handled: string[] = [];
    await queue.consume({ signal: stop.signal }, ({ data }) => {
      handled.push(data);
      setTimeout(() => stop.abort(), 1);
      block(150);
    });
    assert.deepEqual(handled, ['blocks']);
  });

  void it('starts a group at a time', async () => {
    const queue = await filled(['old']);
    assert.deepEqual(await queue.pop({ group: 'later', from: new Date(Date.now() + 1000) }), []);
    assert.equal((await queue.pop({ group: 'earlier', from: new Date(0), waitMs: 60_000 })).length, 1);
  });

  void it('reports a failed item to every flush that waits for it', async () => {
    const batcher = qg.queue(crypto.randomUUID()).batcher();
    await batcher.add(1, { transactionId: 'bad', headers: { 'Not Valid': '' } });
    const failure = { name: 'PushError', transactionIds: ['bad'] };
    await Promise.all([assert.rejects(batcher.flush(), failure), assert.rejects(batcher.flush(), failure)]);
    await batcher.close();
  });

  void it('makes add wait while the buffer is full, and keeps the order', async () => {
    const queue = qg.queue<number>(crypto.randomUUID());
    const batcher = queue.batcher({ buffer: 2, lingerMs: 600_000 });
    let stored = 0;
    for (let i = 0; i < 7; i++) {
      const { result } = await batcher.add(i);
      void result.then(() => stored++);
      assert.ok(i - stored <= 2);
    }
    await batcher.close();
    await assert.rejects(batcher.add(7), invalid);
    assert.deepEqual(
      (await queue.pop(waiting)).map((message) => message.data),
      [0, 1, 2, 3, 4, 5, 6],
    );
  });

  void it('ends a call when its signal aborts or no response comes', async () => {
    const queue = qg.queue(crypto.randomUUID());
    await assert.rejects(queue.pop({ ...waiting, signal: AbortSignal.timeout(50) }), { code: 'aborted' });
    await assert.rejects(queue.push(1, { signal: AbortSignal.abort() }), { code: 'aborted', outcome: 'none' });
    const stuck = connect({ key: () => new Promise(() => undefined), timeoutMs: 10, retryMs: 0 });
    await assert.rejects(stuck.kv('ns').get('k'), { code: 'connection_failed', outcome: 'none' });
  });

  void it('refuses values that JSON would lose, and keeps the others', async () => {
    class Money {
      #cents = 1;
      get cents() {
        return this.#cents;
      }
    }
    class Point {
      x = 1;
    }
    const queue = qg.queue(crypto.randomUUID());
    const binary = [new ArrayBuffer(1), new Uint8Array(1), new Blob(['a'])];
    const opaque = [Promise.resolve(), new Error('a'), /a/, new URLSearchParams('a=b'), [1].values(), new Money()];
    for (const value of [...binary, ...opaque, new Date('x'), [undefined], String, Symbol(), new Set()]) {
      await assert.rejects(queue.push({ value }), invalid);
    }
    await assert.rejects(queue.push({ user: Promise.resolve() }), /"user" is a Promise; await it/);
    await assert.rejects(queue.push(1, { headers: new Map([['a', 'b']]) as never }), invalid);
    await queue.push([new Date(0), new URL('a:b'), new Point(), { absent: undefined }, Object.create(null), null]);
    assert.deepEqual((await queue.pop(waiting))[0]?.data, [new Date(0).toJSON(), 'a:b', { x: 1 }, {}, {}, null]);
  });

  void it('refuses options that it would ignore', async () => {
    const queue = qg.queue(crypto.randomUUID());
    await assert.rejects(queue.push(1, { delay: 60_000 } as never), /"delay"; the options are: .*delayMs, at/);
    for (const wrong of [
      { delayMs: NaN },
      { delayMs: '5' },
      { delayMs: null },
      { at: '2030-01-01' },
      { at: new Date('x') },
    ]) {
      await assert.rejects(queue.push(1, wrong as never), invalid);
    }
    await assert.rejects(queue.push(1, 'partition' as never), /options must be an object/);
    await assert.rejects(queue.pop(AbortSignal.abort() as never), /options must be an object/);
    await assert.rejects(queue.timers.schedule('k', 1, { delayMs: 1, at: new Date() } as never), /not both/);
    const typo = { ttlMs: 1000, typo: 1 } as never;
    const only = { typo: 1 } as never;
    const calls: (() => unknown)[] = [
      () => connect(only),
      () => qg.queue('q', only),
      () => qg.lock('l', typo),
      () => qg.kv('ns').put('k', 1, typo),
      () => qg.transaction((tx) => tx.push(queue, 1, only)),
      () => queue.pushMany([only]),
      () => queue.batcher(only),
      () => queue.batcher().add(1, only),
      () => queue.consume(only, String),
      () => queue.pop(only),
      () => queue.configure(only),
      () => queue.timers.schedule('k', 1, only),
      () => queue.deadLetters.purge(only),
      () => queue.deadLetters.redrive(only),
    ];
    for (const call of calls) await assert.rejects(Promise.resolve().then(call), /"typo"/);
    assert.deepEqual(await queue.pop(), []);
  });

  void it('refuses bad input with its cause, and never shows the key', async () => {
    const queue = qg.queue(crypto.randomUUID());
    assert.throws(() => connect({ url: 'localhost:8080' }), InvalidRequestError);
    for (const name of ['', '..', '\ud83d']) assert.throws(() => qg.queue(name), invalid);
    for (const payload of [new Map(), NaN, { '\ud83d': 1 }]) await assert.rejects(queue.push(payload), invalid);
    await queue.push('\\ud83d is only text');
    const twoValues = qg.queue(queue.name, { codec: { encode: () => '1},{"payload":2', decode: String } });
    await assert.rejects(twoValues.push(''), invalid);
    await assert.rejects(queue.consume({ concurrency: 0 }, String), invalid);
    await assert.rejects(queue.pop({ group: 'g', from: new Date(NaN) }), invalid);
    await assert.rejects(
      connect({ key: 'secret\n' }).queue('q').push(1),
      (error: QueengateError) => error.code === 'invalid_argument' && !error.message.includes('secret'),
    );
    await assert.rejects(connect({ key: 'wrong' }).queue('q').push(1), AuthenticationError);
  });
});

// One at a time, because they block the process.
await describe('handlers that block the event loop', () => {
  void it('let renewals finish', async () => {
    const handled: number[] = [];
    const overtaken: number[] = [];
    const client = connect({
      fetch: async (url, init) => {
        const before = handled.length;
        const response = await fetch(url, init);
        if (url.endsWith('/extend')) overtaken.push(handled.length - before);
        return response;
      },
    });
    const queue = client.queue<number>(crypto.randomUUID());
    const all = Array.from({ length: 30 }, (_, n) => n);
    await queue.pushMany(all.map((n) => ({ data: n, partition: `p${n % 10}` })));
    const stop = new AbortController();
    await queue.consume({ concurrency: 10, leaseMs: 9000, signal: stop.signal }, ({ data }) => {
      block(300);
      if (handled.push(data) === all.length) stop.abort();
    });
    assert.deepEqual(new Set(handled), new Set(all));
    assert.ok(overtaken.length > 0 && Math.max(...overtaken) < 10, `handlers per renewal: ${overtaken.join()}`);
  });

  void it('are named when they cost a lease', async () => {
    const warnings: string[] = [];
    const queue = await filled(['a'], connect({ logger: { warn: (text) => warnings.push(text) } }));
    const stop = new AbortController();
    await queue.consume({ leaseMs: 1000, signal: stop.signal }, () => {
      block(2500);
      stop.abort();
    });
    assert.match(warnings.join(), /the event loop was blocked for \d+ ms \(raise leaseMs/);
  });
});

await it('warns of a hanging handler, and by default stops within 25 seconds although the server hangs', async (t) => {
  const warnings: string[] = [];
  const acks: unknown[] = [];
  const client = connect({
    logger: { warn: (text) => warnings.push(text) },
    fetch: (url, init) => (url.includes('/ack') ? new Promise(() => acks.push(init.body)) : fetch(url, init)),
  });
  const queue = await filled(['a'], client);
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval'] });
  const advance = async (ms: number) => {
    t.mock.timers.tick(ms);
    await new Promise(setImmediate);
  };
  const stop = new AbortController();
  let ended = false;
  const message = await new Promise<Message>((started) => {
    void queue
      .consume({ leaseMs: 3_600_000, signal: stop.signal }, (m) => new Promise(() => started(m)))
      .then(() => (ended = true));
  });
  await advance(300_000);
  assert.match(warnings.join(), /handler is still running after 300 s/);
  stop.abort();
  await advance(19_999);
  assert.equal(message.signal.aborted, false);
  await advance(1);
  assert.match(String(acks[0]), /"status":"retry"/);
  await advance(5000);
  assert.ok(ended);
});

await it('Later refuses a hold that it would misread', () => {
  assert.throws(() => new Later(1, { hold_partition: true } as never), /only option/);
  assert.throws(() => new Later('30' as never, { holdPartition: true }), /Retry-After/);
});
