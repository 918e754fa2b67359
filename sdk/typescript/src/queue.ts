import { Batcher, type BatcherOptions } from './batcher.js';
import { encode, type PayloadOptions } from './codec.js';
import { consume } from './consumer/consumer.js';
import { type ConsumeOptions, createContext } from './consumer/context.js';
import type { Handler } from './consumer/handler.js';
import { DeadLetters } from './dead-letters.js';
import { invalidArgument, InvalidRequestError, QueengateError } from './errors.js';
import { type Item, PUSH_OPTIONS, type PushOptions, type PushResult } from './item.js';
import { Jobs } from './jobs.js';
import { PoppedMessage, rangeOf } from './message.js';
import { checkOptions, signalOf } from './options.js';
import { pop, type PopOptions, READ_OPTIONS, toLeases } from './pop.js';
import { encodeItem, requireStored, storeInOrder } from './push.js';
import {
  type QueueChanges,
  type QueueSettings,
  setsRetention,
  toOptions,
  toSettings,
  withRetentionSwitch,
} from './settings.js';
import type { SharedPushes } from './shared-pushes.js';
import { Timers } from './timers.js';
import { type BuildTransaction, Transaction, type TransactionResult } from './transaction.js';
import { type CallOptions, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';
import { resource } from './write-order.js';

function noneIfMissing(error: unknown): Partial<wire.QueueOptions> {
  if (error instanceof QueengateError && error.status === 404) return {};
  throw error;
}

/** A queue whose payloads have the type `T`. The first push creates it. */
export class Queue<T = unknown> {
  readonly timers: Timers<T>;
  readonly deadLetters: DeadLetters;
  readonly jobs: Jobs;
  /** @internal */
  readonly payload: PayloadOptions<T>;
  readonly name: string;
  readonly #transport: Transport;
  readonly #pushes: SharedPushes;

  /** @internal */
  constructor(transport: Transport, pushes: SharedPushes, name: string, payload: PayloadOptions<T>) {
    segment(name); // an empty name would make the dead letter calls cover every queue
    this.#transport = transport;
    this.#pushes = pushes;
    this.name = name;
    this.payload = payload;
    this.timers = new Timers(transport, name, payload);
    this.deadLetters = new DeadLetters(transport, name);
    this.jobs = new Jobs(transport, name);
  }

  /** Stores one message, for now or for later. Concurrent calls may share a request, but each has its own result. */
  async push(data: T, options: PushOptions & CallOptions = {}): Promise<PushResult> {
    checkOptions(options, ...PUSH_OPTIONS, 'signal');
    const span = this.#transport.tracer()?.send(this.name, [options]);
    const send = () => {
      const item = encodeItem(this.name, data, options, this.payload, span?.inject(options));
      return this.#pushes.push(this.name, item, options.signal, span);
    };
    return span ? span.run(send) : send();
  }

  /** Stores messages in order, but not atomically. If only some are stored, it throws a `PushError` with all results. */
  async pushMany(items: readonly Item<T>[], options: CallOptions = {}): Promise<PushResult[]> {
    checkOptions(options, 'signal');
    for (const item of items) checkOptions(item, 'data', ...PUSH_OPTIONS);
    const span = items.length > 0 ? this.#transport.tracer()?.send(this.name, items) : undefined;
    const encodeOne = (item: Item<T>) => encodeItem(this.name, item.data, item, this.payload, span?.inject(item));
    const send = () => storeInOrder(this.#transport, items.map(encodeOne), options).then(requireStored);
    return span ? span.run(send) : send();
  }

  /** Returns a batcher, which collects single messages into pushes. */
  batcher(options: BatcherOptions = {}): Batcher<T> {
    checkOptions(options, 'maxItems', 'lingerMs', 'buffer', 'signal');
    return new Batcher(this.#transport, this.name, this.payload, options);
  }

  /**
   * Calls the handler for each message and renews the lease meanwhile. A partition's messages are handled in order, unless
   * the queue is `unordered`. It resolves after `signal` has stopped it. It outlasts outages and rate limits, and rejects
   * on an error that no retry cures, such as 403.
   */
  async consume(options: ConsumeOptions, handler: Handler<T>): Promise<void> {
    if (typeof handler !== 'function') throw invalidArgument('consume takes its options first, then the handler');
    checkOptions(options, ...READ_OPTIONS, 'concurrency', 'backoff', 'timeoutMs', 'stopTimeoutMs', 'includeStack');
    await consume(createContext(this.#transport, this.name, options), this.payload, handler);
  }

  /** Leases messages of one partition. You must settle them and extend their lease; `consume` does both for you. */
  async pop(options: PopOptions = {}): Promise<PoppedMessage<T>[]> {
    checkOptions(options, ...READ_OPTIONS, 'waitMs');
    const { payload } = this;
    const popping = pop(this.#transport, this.name, options);
    await this.#transport.tracer()?.receive(this.name, options.group, popping);
    const [lease] = toLeases(this.#transport, await popping, Boolean(payload.codec));
    return lease?.messages.map((_, index) => new PoppedMessage({ lease, index, payload })) ?? [];
  }

  /** Acknowledges consecutive messages of one pop in one request. */
  async ack(messages: readonly PoppedMessage<T>[], options: CallOptions = {}): Promise<void> {
    checkOptions(options, 'signal');
    const range = rangeOf(messages);
    await range?.lease.ack(range.first, range.last, options);
  }

  /** Like a message's `commit`, but the transaction acknowledges consecutive messages of one pop, if any. */
  async commit(
    messages: readonly PoppedMessage<T>[],
    build: BuildTransaction,
    options: CallOptions = {},
  ): Promise<TransactionResult> {
    checkOptions(options, 'signal');
    const range = rangeOf(messages);
    if (range) return range.lease.commit(range.first, range.last, build, options);
    const transaction = new Transaction(this.#transport.tracer());
    await build(transaction);
    return transaction.empty ? { alreadyDone: false } : transaction.commit(this.#transport, options);
  }

  /**
   * Changes the given settings, keeps the others, and returns them all. It creates the queue if necessary.
   * If the server does not know a setting, it applies the others and the call throws `invalid_argument`.
   */
  async configure(changes: QueueChanges, options: CallOptions = {}): Promise<QueueSettings> {
    const signal = signalOf(options);
    const settings = toOptions(changes);
    const result = await this.#transport.inOrder({ writes: [resource('queue', this.name)], signal }, async () => {
      const stored = setsRetention(settings) ? await this.#storedOptions(signal).catch(noneIfMissing) : undefined;
      const merged = stored ? withRetentionSwitch(settings, stored) : settings;
      const body = encode({ queue: this.name, options: merged });
      const call = { method: 'POST', path: '/configure', body, repeatable: true, signal } as const;
      return (await this.#transport.send<wire.ConfigureAnswer>(call)).body.options;
    });
    // The server ignores settings that it does not know, such as misspelled ones.
    const ignored = Object.entries<unknown>(settings).find(([name, value]) => value !== undefined && !(name in result));
    if (ignored) {
      const message = `the server has no setting ${JSON.stringify(ignored[0])}; it applied the others`;
      throw new InvalidRequestError(message, { code: 'invalid_argument', outcome: 'unknown' });
    }
    return toSettings(result);
  }

  async settings(options: CallOptions = {}): Promise<QueueSettings> {
    return toSettings(await this.#storedOptions(signalOf(options)));
  }

  async #storedOptions(signal: AbortSignal | undefined): Promise<wire.QueueOptions> {
    const path = `/resources/queues/${segment(this.name)}`;
    return (await this.#transport.send<wire.QueueDetail>({ method: 'GET', path, query: { limit: 1 }, signal })).body
      .options;
  }

  /**
   * Stops delivering to a group, in all processes, until `resume`. Its consumers keep waiting, and can finish the
   * messages that they hold. It needs the scope `admin`.
   */
  async pause(options: { group?: string } & CallOptions = {}): Promise<void> {
    await this.#postToGroup('pause', options);
  }

  /** Undoes `pause`. It also succeeds if the group is not paused. */
  async resume(options: { group?: string } & CallOptions = {}): Promise<void> {
    await this.#postToGroup('resume', options);
  }

  async #postToGroup(action: string, options: { group?: string } & CallOptions): Promise<void> {
    checkOptions(options, 'group', 'signal');
    const { group = '__QUEUE_MODE__', signal } = options;
    const path = `/consumer-groups/${segment(group)}/queues/${segment(this.name)}/${action}`;
    const writes = [resource('group', this.name, group)];
    await this.#transport.send({ method: 'POST', path, repeatable: true, writes, signal });
  }

  /** Deletes the queue with its messages, groups, timers and dead letters. */
  async delete(options: CallOptions = {}): Promise<void> {
    const signal = signalOf(options);
    const path = `/resources/queues/${segment(this.name)}`;
    const writes = [resource('queue', this.name)];
    await this.#transport.send({ method: 'DELETE', path, repeatable: true, writes, signal });
  }
}
