import { encode, type PayloadOptions } from './codec.js';
import { invalidArgument, LeaseLostError, QueengateError, TransactionError } from './errors.js';
import { type ItemOptions, PUSH_OPTIONS, type PushOptions, TIMER_OPTIONS } from './item.js';
import { expiry, type IncrOptions, kvResource, type PutOptions } from './kv.js';
import type { Lock } from './lock.js';
import { checkOptions } from './options.js';
import { type Encoded, type EncodedItem, encodeItem, resourcesOf } from './push.js';
import type { Retry } from './retry.js';
import { encodeTimer, type TimerOptions, type Timers } from './timers.js';
import type { Tracer } from './tracing/tracer.js';
import type { CallOptions, Transport } from './transport.js';
import type * as wire from './wire.js';
import { resource } from './write-order.js';

/** Adds the operations of a transaction. They are sent when it returns. */
export type BuildTransaction = (transaction: Transaction) => unknown;

export interface TransactionResult {
  /** A `once` marker existed, so nothing was written. */
  alreadyDone: boolean;
  /**
   * The pushes that stored nothing because they were duplicates, delayed ones last. It is absent if there are none. After
   * a lost response, the original may be this transaction's own.
   */
  skipped?: { queue: string; transactionId: string }[];
}

function committed({ results = [] }: wire.TransactionResult): TransactionResult {
  const skipped = results
    .filter((result) => result.duplicate || result.status === 'duplicate')
    .map((result) => ({
      queue: result.queueName ?? result.queue ?? '',
      transactionId: result.transactionId ?? result.txn ?? '',
    }));
  return skipped.length > 0 ? { alreadyDone: false, skipped } : { alreadyDone: false };
}

/** `T`, in a place from which it is not inferred. TypeScript has this type built in only since 5.4. */
export type NoInfer<T> = [T][T extends unknown ? 0 : never];

/** A `Queue<T>`. Importing that class would form a cycle, because its messages start transactions. */
export interface TypedQueue<T> {
  readonly name: string;
  /** Carries `T` in the published declarations, which omit `payload`. */
  readonly timers: Timers<T>;
  /** @internal */
  readonly payload: PayloadOptions<T>;
}

/** @internal */
export function target<T>(queue: string | TypedQueue<T>): { name: string; payload: PayloadOptions<T> } {
  return typeof queue === 'object' ? queue : { name: queue, payload: {} };
}

/** Pushes, key-value writes and timers that commit together or not at all. Pass a `Queue` to use its type and options. */
export class Transaction {
  readonly #items: (EncodedItem & { generatedId: boolean })[] = [];
  readonly #kv: (Encoded & { op: wire.KVOperation['op'] })[] = [];
  readonly #timers: (Encoded & { delayed?: boolean })[] = [];
  readonly #transactionIds: string[] = [];
  /** The value of this transaction's `once` markers. It identifies them after a lost response. */
  readonly #marker = crypto.randomUUID();
  readonly #tracer: Tracer | undefined;
  readonly #traced: (ItemOptions & { queue: string })[] = [];

  /** @internal */
  constructor(tracer: Tracer | undefined) {
    this.#tracer = tracer;
  }

  /** A duplicate `transactionId` rolls the transaction back. With a delay or `dedupUntil`, it is only `skipped`. */
  push<T>(queue: string | TypedQueue<T>, data: NoInfer<T>, options: PushOptions = {}): this {
    checkOptions(options, ...PUSH_OPTIONS);
    const { name, payload } = target(queue);
    const item = encodeItem(name, data, options, payload, this.#trace(name, options));
    if (item.delayed) this.#timers.push(item);
    else this.#items.push({ ...item, generatedId: !options.transactionId });
    this.#transactionIds.push(item.transactionId);
    return this;
  }

  /** Lets only the first transaction with this key commit, until `ttlMs` has passed. It also makes retries safe. */
  once(namespace: string, key: string, options: { ttlMs: number }): this {
    checkOptions(options, 'ttlMs');
    return this.#addKV({ op: 'putIfAbsent', ns: namespace, key, value: this.#marker, ...expiry(options) });
  }

  /** Writes a key. An unmet `expect` rolls the transaction back. */
  put(namespace: string, key: string, value: unknown, options: Omit<PutOptions, 'signal'>): this {
    checkOptions(options, 'ttlMs', 'expect');
    encode(value);
    return this.#addKV({ op: 'put', ns: namespace, key, value, expect: options.expect, ...expiry(options) });
  }

  /** Adds to a counter. A result outside `min` and `max` rolls the transaction back. */
  incr(namespace: string, key: string, delta: number, options: Omit<IncrOptions, 'signal'>): this {
    checkOptions(options, 'ttlMs', 'min', 'max');
    const { min, max } = options;
    return this.#addKV({ op: 'incr', ns: namespace, key, delta, min, max, ...expiry(options) });
  }

  /** Deletes a key if it exists. An unmet `expect` rolls the transaction back. */
  delete(namespace: string, key: string, options: { expect?: number } = {}): this {
    checkOptions(options, 'expect');
    const { expect } = options;
    return this.#addKV({ op: 'delete', ns: namespace, key, expect, required: expect !== undefined });
  }

  /** Commits only while the lock is held with its current token. */
  guard(lock: Lock): this {
    return this.#addKV(lock.guard);
  }

  /** Schedules a timer, replacing a pending one with this key. */
  schedule<T>(queue: string | TypedQueue<T>, key: string, data: NoInfer<T>, options: TimerOptions): this {
    checkOptions(options, ...TIMER_OPTIONS);
    const { name, payload } = target(queue);
    const timer = encodeTimer(name, key, data, options, payload, this.#trace(name, options));
    this.#timers.push({ ...timer, resource: resource('timer', name, key) });
    return this;
  }

  cancelTimer<T>(queue: string | TypedQueue<T>, key: string): this {
    this.#timers.push({
      json: encode<wire.TimerOperation>({ op: 'cancel', queue: target(queue).name, timerKey: key }),
      resource: resource('timer', target(queue).name, key),
    });
    return this;
  }

  #addKV(operation: wire.KVOperation): this {
    this.#kv.push({
      json: encode({ required: true, ...operation }),
      op: operation.op,
      resource: kvResource(operation),
    });
    return this;
  }

  #trace(queue: string, options: ItemOptions): ItemOptions | undefined {
    if (!this.#tracer) return undefined;
    const traced = this.#tracer.create(queue, options);
    this.#traced.push({ ...traced, queue });
    return traced;
  }

  /** @internal */
  get hasTimers(): boolean {
    return this.#timers.length > 0;
  }

  /** @internal */
  get empty(): boolean {
    return this.#items.length + this.#kv.length + this.#timers.length === 0;
  }

  /** @internal */
  commit(
    transport: Transport,
    options: CallOptions,
    acks: wire.AckRequest[] = [],
    retry?: Retry,
  ): Promise<TransactionResult> {
    const send = () => this.#send(transport, options, acks, retry);
    const [first] = this.#traced;
    if (!first || !this.#tracer) return send();
    const oneQueue = this.#traced.every(({ queue }) => queue === first.queue);
    return this.#tracer.send(oneQueue ? first.queue : undefined, this.#traced).run(send);
  }

  #body(acks: wire.AckRequest[], toJSON: (message: Encoded) => string): string {
    // Pushes come first, so failedIndex means the same in both of the server's result orders.
    const operations = this.#items.length > 0 ? [`{"type":"push","items":[${this.#items.map(toJSON).join(',')}]}`] : [];
    for (const ack of acks) operations.push(JSON.stringify({ type: 'ack', ...ack }));
    const kv = this.#kv.map((operation) => operation.json).join(',');
    return `{"operations":[${operations.join(',')}],"kv":[${kv}],"timers":[${this.#timers.map(toJSON).join(',')}]}`;
  }

  async #send(
    transport: Transport,
    { signal }: CallOptions,
    acks: wire.AckRequest[],
    retry?: Retry,
  ): Promise<TransactionResult> {
    const operations = this.#items.length + acks.length;
    if (this.empty && acks.length === 0) throw invalidArgument('the transaction is empty');
    const hasMarker = this.#kv.some(({ op }) => op === 'putIfAbsent');
    try {
      const { body, status, requestId, unsure } = await transport.send<wire.TransactionResult>({
        method: 'POST',
        underLease: acks.length > 0,
        path: '/transaction',
        body: this.#body(acks, (each) => each.json),
        untraced:
          this.#traced.length > 0 ? () => this.#body(acks, (each) => each.untraced?.() ?? each.json) : undefined,
        repeatable:
          hasMarker || (this.#timers.every(({ delayed }) => delayed) && this.#kv.every(({ op }) => op === 'check')),
        writes: resourcesOf([...this.#items, ...this.#timers, ...this.#kv]),
        signal,
        retry,
      });
      if (body.success) return committed(body);

      const index = body.failedIndex ?? -1;
      if (body.reason === 'kv_precondition' && this.#kv[index - operations]?.op === 'putIfAbsent') {
        return { alreadyDone: body.value !== this.#marker };
      }
      // Nobody else knows a generated id, so the attempt whose response was lost has committed.
      if (unsure && body.reason === 'duplicate' && this.#items[index]?.generatedId) return { alreadyDone: false };

      const { cancelledOffset } = body;
      const details = { code: body.code ?? body.reason ?? 'invalid_response', status, requestId, cancelledOffset };
      const reason = body.error ?? `${details.code} ${body.kvReason ?? ''}`.trim();
      if (unsure) {
        const message = `the response to the transaction was lost and its repeat was refused: ${reason}`;
        throw new QueengateError(message, { ...details, outcome: 'unknown' });
      }
      const Class = body.code === 'invalid_lease' ? LeaseLostError : TransactionError;
      throw new Class(`the transaction was rolled back: ${reason}`, details);
    } catch (error) {
      if (error instanceof QueengateError) error.transactionIds = this.#transactionIds;
      throw error;
    }
  }
}
