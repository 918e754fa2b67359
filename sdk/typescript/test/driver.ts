// The driver of the conformance suite, for Node, Deno and Bun. sdk/conformance/README.md defines its protocol.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { type BaseMessageFields, type Command, type Item, type Reply, type Step } from './protocol.js';
import {
  type ConsumeOptions,
  type ItemOptions,
  type JobRef,
  Later,
  type Lock,
  type Message,
  type PoppedMessage,
  PushError,
  type PushFailure,
  type PushOptions,
  type PushResult,
  Queengate,
  QueengateError,
  type Queue,
  Reject,
  type Schedule,
  type Subscription,
  type Transaction,
  type TimerOptions,
} from '../src/index.js';

const BAD_PAYLOADS = { nan: { n: NaN }, surrogate: '😀'.slice(0, 1), missing: undefined };
const stops = new Map<number, AbortController>();
const waitingHandlers = new Map<number, (reply: Reply) => void>();
let deliveries = 0;

/** A client with the message that it has popped last, and its lock. */
interface ClientState {
  qg: Queengate;
  popped?: PoppedMessage;
  lock?: Lock | null;
}

const namedClients = new Map<string | undefined, ClientState>();

interface Recorder {
  within<T>(headers: object, work: () => T): T;
  spans(): object[];
}

const recorderURL = new URL('../../../conformance/testdata/opentelemetry/recorder.js', import.meta.url);
const recorder = process.argv.includes('--trace') ? ((await import(recorderURL.href)) as Recorder) : undefined;

function write(line: object): void {
  process.stdout.write(`${JSON.stringify(line)}\n`);
}

function errorFields(error: unknown): object {
  if (!(error instanceof QueengateError)) return { message: String(error) };
  const { message, code, status, outcome, limit, requestId, docsUrl, transactionIds } = error;
  const results = error instanceof PushError ? error.results.map(resultFields) : undefined;
  return { message, code, status, outcome, limit: limit?.name, requestId, docsUrl, transactionIds, results };
}

function resultFields(result: PushResult | PushFailure): object {
  return result.status === 'failed' ? { ...result, error: errorFields(result.error) } : result;
}

function messageFields({
  transactionId,
  partition,
  data,
  headers,
  deliveryAttempt,
  failures,
  lastAttempt,
}: BaseMessageFields): object {
  return { transactionId, partition, data, headers, deliveryAttempt, failures, lastAttempt };
}

function scheduleFields(schedule: Schedule | null): object | null {
  return schedule && { paused: schedule.paused, next: schedule.nextTimes, data: schedule.data };
}

function itemOptions({ partition, transactionId, headers }: Item): ItemOptions {
  return { partition, transactionId, headers };
}

function pushOptions(item: Item): PushOptions {
  const { delayMs, dedupUntil, replace } = item;
  return { ...itemOptions(item), delayMs, dedupUntil, replace, at: item.at ? new Date(item.at) : undefined };
}

function timerOptions(item: Item, delayMs: number): TimerOptions {
  return { ...itemOptions(item), ...(item.at ? { at: new Date(item.at) } : { delayMs }) };
}

function jobRef({ group, key, timerKey }: Command): JobRef {
  return timerKey ? { group, timerKey } : { group, transactionId: key };
}

function payload(item: Item): unknown {
  return item.bad ? BAD_PAYLOADS[item.bad] : item.data;
}

function addSteps(tx: Transaction, steps: Step[]): void {
  for (const step of steps) {
    if (step.op === 'push') tx.push(step.queue, payload(step.item), pushOptions(step.item));
    else if (step.op === 'once') tx.once(step.ns, step.key, { ttlMs: step.ttlMs });
    else if (step.op === 'kvPut') tx.put(step.ns, step.key, step.value, { ttlMs: step.ttlMs });
    else tx.schedule(step.queue, step.key, payload(step.item), timerOptions(step.item, step.delayMs));
  }
}

async function collect<T, U>(iterable: AsyncIterable<T>, map: (value: T) => U): Promise<U[]> {
  const all = [];
  for await (const value of iterable) all.push(map(value));
  return all;
}

async function* neverRuns(): AsyncGenerator<null> {
  yield await Promise.resolve(null);
}

async function handle(qg: Queengate, { id, stubborn, quick }: Command, message: Message): Promise<unknown> {
  const delivery = ++deliveries;
  if (quick && message.transactionId.startsWith(quick)) {
    write({ id, event: 'message', delivery, message: messageFields(message) });
    return;
  }
  const text = () => (message.jobCancelled ? 'job' : '');
  const reply = await new Promise<Reply>((resolve, reject) => {
    waitingHandlers.set(delivery, resolve);
    message.signal.addEventListener('abort', () => {
      if (!waitingHandlers.has(delivery)) return;
      write({ id, event: 'cancelled', delivery, text: text() });
      if (!stubborn) reject(message.signal.reason as Error);
    });
    write({ id, event: 'message', delivery, message: messageFields(message) });
  }).finally(() => waitingHandlers.delete(delivery));
  if (reply.action === 'throw' || reply.action === 'crash') throw new Error(reply.text);
  if (reply.action === 'reject') throw new Reject(reply.text);
  if (reply.action === 'later') throw new Later(reply.delayMs);
  if (reply.action === 'hold') throw new Later(reply.delayMs, { holdPartition: true });
  if (reply.action === 'block') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, reply.delayMs);
  if (reply.action === 'generator') return neverRuns();
  if (reply.action === 'pushEach') {
    const failed = (await pushEach(qg.queue(reply.queue), reply)).find((result) => 'error' in result);
    if (failed) throw new Error(JSON.stringify(failed));
  }
  if (reply.action !== 'commit') return;
  try {
    write({ id, event: 'committed', delivery, ...(await message.commit((tx) => addSteps(tx, reply.steps))) });
  } catch (error) {
    write({ id, event: 'committed', delivery, error: errorFields(error), text: text() });
    throw error;
  }
}

async function pushEach(queue: Queue, { items, concurrency = 1 }: Command | Reply): Promise<object[]> {
  const results: object[] = [];
  const remaining = items.entries();
  const caller = async () => {
    for (const [i, item] of remaining) {
      const signal = item.cancelAfterMs ? AbortSignal.timeout(item.cancelAfterMs) : undefined;
      results[i] = await queue
        .push(payload(item), { ...pushOptions(item), signal })
        .catch((error: unknown) => ({ error: errorFields(error) }));
    }
  };
  await Promise.all(Array.from({ length: concurrency }, caller));
  return results;
}

async function load(queue: Queue, c: Command): Promise<object> {
  const counts = { pushed: 0, consumed: 0, errors: 0, firstError: '' };
  const failed = (error: unknown) => {
    if (counts.errors++ === 0) counts.firstError = String(error);
  };
  const signal = AbortSignal.timeout(c.durationMs);
  const atEnd = once(signal, 'abort').then(() => ({ pushed: counts.pushed, consumed: counts.consumed }));
  const options = { group: c.group, from: 'all', concurrency: c.concurrency, batch: c.batch, signal } as const;
  const consumer = queue.consume(options, () => counts.consumed++).catch(failed);
  const batcher = queue.batcher({ buffer: c.buffer });
  const data = 'x'.repeat(c.payloadBytes ?? 0);
  for (let i = 0; !signal.aborted; i++) {
    const { result } = await batcher.add(data, { partition: `p${i % (c.partitions ?? 1)}` });
    void result.then((done) => (done.status === 'failed' ? failed(done.error) : counts.pushed++));
  }
  await Promise.all([consumer, batcher.close().catch(failed)]);
  return { ...counts, ...(await atEnd) };
}

async function drain(queue: Queue, { group, count }: Command): Promise<object> {
  const stop = new AbortController();
  const memory = { early: '', late: '' };
  let handled = 0;
  await queue.consume({ group, from: 'all', signal: stop.signal }, () => {
    if (++handled === Math.floor(count / 5)) memory.early = readFileSync('/proc/self/statm', 'utf8');
    if (handled !== count) return;
    memory.late = readFileSync('/proc/self/statm', 'utf8');
    stop.abort();
  });
  return memory;
}

function nextKey(keys: string[]): Promise<string> {
  const key = keys.length > 1 ? keys.shift() : keys[0];
  return key ? Promise.resolve(key) : Promise.reject(new Error('the provider is down'));
}

function connect({ id, client }: Command): ClientState {
  const { keys, name, ...options } = client;
  const known = namedClients.get(name);
  if (known) return known;
  const qg = new Queengate({
    ...options,
    key: keys ? () => nextKey(keys) : client.key,
    logger: { warn: (text) => write({ id, event: 'log', text }) },
  });
  const state = { qg };
  if (name) namedClients.set(name, state);
  return state;
}

function parseNumber(value: unknown): unknown {
  if (typeof value !== 'number') throw new TypeError('not a number');
  return value;
}

async function run(c: Command): Promise<unknown> {
  const state = connect(c);
  const { qg } = state;
  const queue = qg.queue(c.queue ?? 'unused', {
    codec: c.raw ? { encode: String, decode: (json): unknown => json } : undefined,
    parse: c.numbers ? parseNumber : undefined,
  });
  const kv = qg.kv(c.ns);
  const subscription = { group: c.group, from: c.from, partition: c.partition } as Subscription;
  const stop = new AbortController();
  if (c.ordered || c.op === 'consume') stops.set(c.id, stop);
  const signal = c.ordered ? stop.signal : undefined;
  switch (c.op) {
    case 'push': {
      const [first, second] = c.items;
      if (first && !second) return [await queue.push(payload(first), { ...pushOptions(first), signal })];
      return queue.pushMany(
        c.items.map((item) => ({ ...pushOptions(item), data: payload(item) })),
        { signal },
      );
    }
    case 'pushEach':
      return pushEach(queue, c);
    case 'batch': {
      const batcher = queue.batcher({ lingerMs: 60_000 });
      const results = c.items.map((item) =>
        batcher.add(payload(item), pushOptions(item)).then(
          async ({ result }) => resultFields(await result),
          (error: unknown) => ({ error: errorFields(error) }),
        ),
      );
      const closeError = await batcher.close().then(() => null, errorFields);
      return { results: await Promise.all(results), closeError };
    }
    case 'pop': {
      const messages = await queue.pop({ ...subscription, batch: c.batch, waitMs: c.waitMs, leaseMs: c.leaseMs });
      state.popped = messages[c.use ?? 0];
      if (c.ack) await queue.ack(messages);
      return messages.map(messageFields);
    }
    case 'ack':
      return state.popped?.ack();
    case 'fail':
      return state.popped?.fail('down', { delayMs: c.delayMs });
    case 'extend':
      return state.popped?.extend(c.ttlMs);
    case 'commit':
      return state.popped?.commit((tx) => addSteps(tx, c.steps));
    case 'acquire':
      return (state.lock = await qg.lock(c.name, { ttlMs: c.ttlMs })) !== null;
    case 'renew':
    case 'release':
      return state.lock?.[c.op]();
    case 'deleteQueue':
      return queue.delete();
    case 'redrive':
      return queue.deadLetters.redrive();
    case 'consume': {
      const { concurrency, batch, leaseMs, backoffMs: backoff, timeoutMs, stopTimeoutMs, includeStack } = c;
      const options: ConsumeOptions = {
        ...subscription,
        concurrency,
        batch,
        leaseMs,
        backoff,
        timeoutMs,
        stopTimeoutMs,
        includeStack,
      };
      return queue.consume({ ...options, signal: stop.signal }, (message) => handle(qg, c, message));
    }
    case 'transaction':
      return qg.transaction((tx) => addSteps(tx, c.steps), { signal });
    case 'configure':
      return queue.configure(c.options);
    case 'schedule':
      await queue.timers.schedule(c.key, payload(c.item), { ...timerOptions(c.item, c.delayMs), signal });
      return null;
    case 'timer':
      return queue.timers.get(c.key);
    case 'timers':
      return collect(queue.timers.list({ prefix: c.prefix }), (timer) => timer.key);
    case 'cancelTimer':
      return queue.timers.cancel(c.key, { signal });
    case 'pause':
      return queue.pause({ group: c.group });
    case 'resume':
      return queue.resume({ group: c.group });
    case 'jobs':
      return collect(queue.jobs.list(c.state, { group: c.group }), (job) => ({
        ...job,
        data: JSON.parse(job.json) as unknown,
        delayed: job.retryAt !== null,
      }));
    case 'jobCounts':
      return queue.jobs.counts({ group: c.group });
    case 'waitingFor':
      return queue.jobs.waitingFor({ group: c.group });
    case 'retryJob':
      return queue.jobs.retry(jobRef(c));
    case 'retryAllJobs':
      return queue.jobs.retryAll({ group: c.group });
    case 'cancelJob':
      return queue.jobs.cancel(jobRef(c), { signal });
    case 'cancelFirstJob':
      for await (const job of queue.jobs.list(c.state, { group: c.group })) return queue.jobs.cancel(job);
      return null;
    case 'putSchedule': {
      const config = { queue: queue.name, cron: c.cron, timezone: c.timezone, data: payload(c.item) };
      return scheduleFields(await qg.schedules.put(c.name, config));
    }
    case 'getSchedule':
      return scheduleFields(await qg.schedules.get(c.name));
    case 'pauseSchedule':
      return scheduleFields(await qg.schedules.pause(c.name));
    case 'resumeSchedule':
      return scheduleFields(await qg.schedules.resume(c.name));
    case 'runSchedule':
      return qg.schedules.run(c.name);
    case 'deleteSchedule':
      return qg.schedules.delete(c.name);
    case 'listSchedules':
      return collect(qg.schedules.list(), (schedule) => schedule.name);
    case 'kvPut':
      return kv.put(c.key, c.value, { ttlMs: c.ttlMs, expect: c.expect, signal });
    case 'kvGet':
      return kv.get(c.key);
    case 'kvIncr':
      return (await kv.incr(c.key, c.delta, { ttlMs: c.ttlMs })).value;
    case 'kvDelete':
      return kv.delete(c.key, { signal });
    case 'kvList':
      return collect(kv.list(c.prefix), (entry) => entry.key);
    case 'lock': {
      const acquire = () => qg.lock(c.name, { ttlMs: c.ttlMs });
      const first = await acquire();
      const second = await acquire();
      if (!(await first?.renew()) || !(await first?.release())) throw new Error('the lock was lost');
      return { first: first !== null, second: second !== null, again: (await acquire()) !== null };
    }
    case 'deadLetters':
      return collect(queue.deadLetters.list(), (letter) => letter);
    case 'replay':
      return queue.deadLetters.replay(c.deadLetter);
    case 'purge':
      return queue.deadLetters.purge();
    case 'spans':
      return recorder?.spans();
    case 'drain':
      return drain(queue, c);
    case 'load':
      return load(queue, c);
    default:
      throw new Error(`unknown op ${c.op}`);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line) as Command & Reply;
  const { id, op } = command;
  if (op === 'stop') stops.get(id)?.abort();
  else if (op === 'reply') waitingHandlers.get(command.delivery)?.(command);
  else {
    (recorder?.within(command.trace ?? {}, () => run(command)) ?? run(command)).then(
      (result) => write({ id, result: result ?? null }),
      (error: unknown) => write({ id, error: errorFields(error) }),
    );
  }
}
process.exit(0);
