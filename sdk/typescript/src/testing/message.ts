import { parseExact } from '../bigint.js';
import { encode } from '../codec.js';
import { invalidArgument } from '../errors.js';
import { newTransactionId } from '../id.js';
import type { PushOptions } from '../item.js';
import type { IncrOptions, PutOptions } from '../kv.js';
import type { Lock } from '../lock.js';
import type { Message } from '../message.js';
import { checkOptions } from '../options.js';
import type { TimerOptions } from '../timers.js';
import { type NoInfer, target, Transaction, type TypedQueue } from '../transaction.js';

/** One call of a `Transaction`, with its arguments and options. `data` and `value` are in their JSON form. */
export interface Write extends PushOptions {
  op: 'push' | 'schedule' | 'cancelTimer' | 'once' | 'put' | 'incr' | 'delete' | 'guard';
  queue?: string;
  data?: unknown;
  namespace?: string;
  key?: string;
  value?: unknown;
  delta?: number;
  ttlMs?: number;
  expect?: number;
  min?: number;
  max?: number;
  lock?: Lock;
}

export interface TestMessage<T = unknown> extends Message<T> {
  /** Whether the handler has called `commit`. */
  readonly committed: boolean;
  /** What that commit would write, in the order of the calls. */
  readonly writes: Write[];
}

export type TestMessageFields = Partial<Omit<Message, 'data' | 'commit'>>;

function payloadFor<T>(queue: string | TypedQueue<T>, data: T): Pick<Write, 'queue' | 'data'> {
  const { name, payload } = target(queue);
  return { queue: name, data: parseExact(encode(data, payload.codec)) };
}

/** A real transaction, so that it refuses the same arguments. It is never sent. */
class RecordedTransaction extends Transaction {
  readonly writes: Write[] = [];

  override push<T>(queue: string | TypedQueue<T>, data: NoInfer<T>, options?: PushOptions): this {
    return super.push(queue, data, options).#record({ op: 'push', ...payloadFor(queue, data), ...options });
  }

  override schedule<T>(queue: string | TypedQueue<T>, key: string, data: NoInfer<T>, options: TimerOptions): this {
    super.schedule(queue, key, data, options);
    return this.#record({ op: 'schedule', key, ...payloadFor(queue, data), ...options });
  }

  override cancelTimer<T>(queue: string | TypedQueue<T>, key: string): this {
    return super.cancelTimer(queue, key).#record({ op: 'cancelTimer', queue: target(queue).name, key });
  }

  override once(namespace: string, key: string, options: { ttlMs: number }): this {
    return super.once(namespace, key, options).#record({ op: 'once', namespace, key, ...options });
  }

  override put(namespace: string, key: string, value: unknown, options: Omit<PutOptions, 'signal'>): this {
    super.put(namespace, key, value, options);
    return this.#record({ op: 'put', namespace, key, value: parseExact(encode(value)), ...options });
  }

  override incr(namespace: string, key: string, delta: number, options: Omit<IncrOptions, 'signal'>): this {
    return super.incr(namespace, key, delta, options).#record({ op: 'incr', namespace, key, delta, ...options });
  }

  override delete(namespace: string, key: string, options?: { expect?: number }): this {
    return super.delete(namespace, key, options).#record({ op: 'delete', namespace, key, ...options });
  }

  override guard(lock: Lock): this {
    return super.guard(lock).#record({ op: 'guard', lock });
  }

  #record(write: Write): this {
    this.writes.push(write);
    return this;
  }
}

/**
 * Returns a message for the unit test of a handler: a first delivery, unless `fields` say otherwise. Its `commit` needs no
 * server, and only records. Conditions such as `once` and `expect` are not evaluated.
 */
export function testMessage<T>(data: T, fields: TestMessageFields = {}): TestMessage<T> {
  const defaults: Required<TestMessageFields> = {
    id: newTransactionId(),
    transactionId: newTransactionId(),
    queue: 'test',
    partition: 'Default',
    offset: 0,
    headers: {},
    createdAt: new Date(),
    deliveryAttempt: 1,
    failures: 0,
    lastAttempt: false,
    jobCancelled: false,
    signal: new AbortController().signal,
  };
  checkOptions(fields, ...(Object.keys(defaults) as (keyof TestMessageFields)[]));
  const given = Object.entries<unknown>(fields).filter(([, value]) => value !== undefined);

  const commit: Message['commit'] = async (build, options) => {
    checkOptions(options, 'signal');
    const transaction = new RecordedTransaction(undefined);
    await build(transaction);
    if (message.committed) throw invalidArgument('the message is already acknowledged');
    message.committed = true;
    message.writes.push(...transaction.writes);
    return { alreadyDone: false };
  };
  const message = { ...defaults, ...Object.fromEntries(given), data, commit, committed: false, writes: [] as Write[] };
  return message;
}
