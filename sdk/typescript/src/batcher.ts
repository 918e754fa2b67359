import { type CancelTimer, startTimer } from './clock.js';
import type { PayloadOptions } from './codec.js';
import { integer, invalidArgument, PushError, type PushFailure } from './errors.js';
import { PUSH_OPTIONS, type PushOptions, type PushResult } from './item.js';
import { checkOptions } from './options.js';
import { type EncodedItem, encodeItem, storeInOrder } from './push.js';
import type { Span } from './tracing/span.js';
import type { CallOptions, Transport } from './transport.js';

export interface BatcherOptions extends CallOptions {
  /** Items per push. Default: 100, or less if the plan's limits require it. */
  maxItems?: number;
  /** How long an item waits for others. Default: 10. */
  lingerMs?: number;
  /** Items without a result, beyond which `add` waits. Default: ten times `maxItems`. */
  buffer?: number;
}

/** An item that a batcher has accepted. */
export interface PendingItem {
  transactionId: string;
  /** Never rejects, so it is safe to ignore: `flush` and `close` report failures too. */
  result: Promise<PushResult | PushFailure>;
}

interface Entry extends EncodedItem {
  resolve(result: PushResult | PushFailure): void;
}

const MAX_BODY_LENGTH = 1 << 20;
const MAX_KEPT_FAILURES = 1000;

/**
 * Collects items into pushes. One push is in flight at a time, so items keep their order. After a push has failed for
 * good, the next is still sent: if a gap is unacceptable, wait for `flush` between dependent items. Close it when done.
 */
export class Batcher<T> {
  readonly #transport: Transport;
  readonly #queue: string;
  readonly #payload: PayloadOptions<T>;
  readonly #signal: AbortSignal | undefined;
  readonly #lingerMs: number;
  readonly #buffer: number;
  #maxItems: number;

  readonly #waiting: Entry[] = [];
  #cancelLinger: CancelTimer | undefined;
  #sending = false;
  #closed = false;
  // Items get their results in order, so two counts tell how far the batcher is.
  #added = 0;
  #finished = 0;
  #waiters: { count: number; resolve: () => void }[] = [];
  #failed = 0;
  #reported = 0;
  #latestFailures: PushFailure[] = [];

  /** @internal */
  constructor(transport: Transport, queue: string, payload: PayloadOptions<T>, options: BatcherOptions) {
    this.#transport = transport;
    this.#queue = queue;
    this.#payload = payload;
    this.#signal = options.signal;
    this.#maxItems = integer('maxItems', options.maxItems ?? 100, 1, 50_000);
    this.#lingerMs = integer('lingerMs', options.lingerMs ?? 10, 0);
    this.#buffer = integer('buffer', options.buffer ?? 10 * this.#maxItems, 1);
  }

  /** Queues an item. It resolves when the buffer has room, not when the item is stored; await it to bound memory. */
  async add(data: T, options: PushOptions = {}): Promise<PendingItem> {
    if (this.#closed) throw invalidArgument('the batcher is closed');
    checkOptions(options, ...PUSH_OPTIONS);
    const span = this.#transport.tracer()?.send(this.#queue, [options]);
    const { transactionId, json, untraced, delayed, unique, resource } = this.#encode(data, options, span);
    const result = new Promise<PushResult | PushFailure>((resolve) => {
      this.#waiting.push({ transactionId, json, untraced, delayed, unique, resource, resolve });
    });
    if (span) void result.then((done) => (done.status === 'failed' ? span.fail(done.error) : span.end(done)));
    this.#added++;
    if (this.#waiting.length >= Math.min(this.#maxItems, this.#buffer)) void this.#send();
    else if (!this.#sending) this.#cancelLinger ??= startTimer(() => void this.#send(), this.#lingerMs);
    await this.#finishedUpTo(this.#added - this.#buffer);
    return { transactionId, result };
  }

  /** Waits for all items added so far. Throws a `PushError` if any has failed since the last flush. */
  async flush(): Promise<void> {
    // Read before waiting, so that each of several concurrent flushes reports a failure.
    const reported = this.#reported;
    void this.#send();
    await this.#finishedUpTo(this.#added);
    const failed = (this.#reported = this.#failed) - reported;
    if (failed > 0) throw new PushError(`${failed} batched items were not stored`, this.#latestFailures.slice(-failed));
  }

  /** Refuses further items, and flushes. */
  close(): Promise<void> {
    this.#closed = true;
    return this.flush();
  }

  #encode(data: T, options: PushOptions, span: Span | undefined): EncodedItem {
    try {
      return encodeItem(this.#queue, data, options, this.#payload, span?.inject(options));
    } catch (error) {
      span?.fail(error);
      throw error;
    }
  }

  #finishedUpTo(count: number): Promise<void> | undefined {
    if (this.#finished >= count) return undefined;
    return new Promise((resolve) => this.#waiters.push({ count, resolve }));
  }

  async #send(): Promise<void> {
    if (this.#sending) return;
    this.#sending = true;
    this.#cancelLinger?.();
    this.#cancelLinger = undefined;
    while (this.#waiting.length > 0) {
      const batch = this.#nextBatch();
      const send = () =>
        storeInOrder(this.#transport, batch, {
          signal: this.#signal,
          isolate: true,
          onLimit: (items) => (this.#maxItems = Math.max(1, Math.min(this.#maxItems, items))),
        });
      const results = await (this.#transport.tracer()?.detached(send) ?? send());
      results.forEach((result, i) => batch[i]?.resolve(result));
      this.#recordFailures(results.filter((result) => result.status === 'failed'));
      this.#finished += batch.length;
      this.#waiters = this.#waiters.filter((waiter) => {
        if (waiter.count <= this.#finished) waiter.resolve();
        return waiter.count > this.#finished;
      });
    }
    this.#sending = false;
  }

  #nextBatch(): Entry[] {
    let length = 0;
    const end = this.#waiting.findIndex(
      (entry, i) => i >= this.#maxItems || ((length += entry.json.length) > MAX_BODY_LENGTH && i > 0),
    );
    return this.#waiting.splice(0, end < 0 ? this.#waiting.length : end);
  }

  #recordFailures(failures: PushFailure[]): void {
    if (!failures[0]) return;
    this.#failed += failures.length;
    this.#latestFailures = [...this.#latestFailures, ...failures].slice(-MAX_KEPT_FAILURES);
    this.#transport.warn(`${failures.length} batched items were not stored`, failures[0].error);
  }
}
