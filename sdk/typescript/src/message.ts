import { decode, type PayloadOptions } from './codec.js';
import { describe, integer, invalidArgument, MAX_DELAY_MS, Reject, stackFrames } from './errors.js';
import type { Lease, Nack } from './lease.js';
import { checkOptions, signalOf } from './options.js';
import type { BuildTransaction, TransactionResult } from './transaction.js';
import type { CallOptions } from './transport.js';
import type * as wire from './wire.js';

/** What a message is built from. */
export interface Delivery<T> {
  lease: Lease;
  index: number;
  payload: PayloadOptions<T>;
}

export abstract class BaseMessage<T> {
  readonly id: string;
  readonly transactionId: string;
  readonly queue: string;
  readonly partition: string;
  readonly offset: number;
  readonly headers: Record<string, string>;
  readonly createdAt: Date;
  /** Counts this message's deliveries to the group, from 1. */
  readonly deliveryAttempt: number;
  /** Counts the earlier deliveries that failed. */
  readonly failures: number;
  /** The queue's retries are used up, so another failure is final. */
  readonly lastAttempt: boolean;
  /** The payload. If it does not decode, reading it throws a `Reject`; a consumer never hands such a message over. */
  declare readonly data: T;
  readonly #delivery: Delivery<T>;

  /** @internal */
  constructor(delivery: Delivery<T>) {
    const message = delivery.lease.messages[delivery.index] as wire.Message;
    this.#delivery = delivery;
    this.id = message.id;
    this.transactionId = message.transactionId;
    this.queue = message.queue;
    this.partition = message.partition;
    this.offset = message.offset;
    this.headers = message.headers ?? {};
    this.createdAt = new Date(message.createdAt);
    this.deliveryAttempt = message.deliveryAttempt;
    this.failures = message.failures ?? 0;
    this.lastAttempt = message.lastAttempt ?? false;
    try {
      this.data = decode(delivery.payload, message.data, delivery.lease.payloadTexts?.[delivery.index]);
    } catch (cause) {
      Object.defineProperty(this, 'data', {
        get() {
          throw new Reject(`cannot decode the payload: ${describe(cause)}`, { cause });
        },
      });
    }
  }

  /** @internal */
  get delivery(): Delivery<T> {
    return this.#delivery;
  }

  /**
   * Whether this job was cancelled, so that it will not be delivered again. That is known once the server has refused a
   * renewal, an ack or a commit of its lease.
   */
  get jobCancelled(): boolean {
    return this.#delivery.lease.cancelledOffset === this.offset;
  }

  /**
   * Commits a transaction that includes this message's ack. If a `once` marker exists, it only acknowledges the message
   * and reports `alreadyDone`.
   */
  async commit(build: BuildTransaction, options: CallOptions = {}): Promise<TransactionResult> {
    checkOptions(options, 'signal');
    const { lease, index } = this.#delivery;
    return lease.commit(index, index, build, options);
  }
}

/** A message that a consumer gives to its handler. The handler's result settles it. */
export interface Message<T = unknown> extends Omit<BaseMessage<T>, 'delivery'> {
  /** Aborts when the lease is lost (see `jobCancelled`), the handler times out, or a stopping consumer waits no longer. */
  readonly signal: AbortSignal;
}

export class ConsumedMessage<T> extends BaseMessage<T> implements Message<T> {
  /** Created on first use, since it costs more than the rest of the message. */
  #controller: AbortController | undefined;
  #committing: Promise<unknown> | undefined;

  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  override commit(build: BuildTransaction, options: CallOptions = {}): Promise<TransactionResult> {
    const result = super.commit(build, { ...options, signal: options.signal ?? this.signal });
    const finished = () => (this.#committing = undefined);
    result.then(finished, finished);
    return (this.#committing = result);
  }

  /** @internal A commit that is in flight. */
  get committing(): Promise<unknown> | undefined {
    return this.#committing;
  }

  /** @internal */
  cancel(reason: Error): void {
    (this.#controller ??= new AbortController()).abort(reason);
  }
}

export interface DelayOptions extends CallOptions {
  /** How long the group waits before it reads the partition again; at most a day. */
  delayMs?: number;
}

/**
 * A message from `pop`. Settle the messages of a pop in order. `fail`, `release` and `reject` end the lease, and the
 * pop's later messages are delivered again.
 */
export class PoppedMessage<T = unknown> extends BaseMessage<T> {
  async ack(options: CallOptions = {}): Promise<void> {
    checkOptions(options, 'signal');
    const { lease, index } = this.delivery;
    return lease.ack(index, index, options);
  }

  /** Has the message delivered again, using one of its retries. Without `delayMs`, the queue's backoff applies. */
  fail(error: unknown, options: DelayOptions = {}): Promise<void> {
    return this.#nack({ status: 'failed', error: errorText(error) }, options);
  }

  /** Has the message delivered again without using a retry. */
  release(options: DelayOptions = {}): Promise<void> {
    return this.#nack({ status: 'retry' }, options);
  }

  /** Makes the message a dead letter. */
  async reject(error: unknown, options: CallOptions = {}): Promise<void> {
    const signal = signalOf(options);
    return this.#nack({ status: 'dlq', error: errorText(error) }, { signal });
  }

  /** Makes the lease of the whole pop last until `leaseMs` from now. */
  async extend(leaseMs: number, options: CallOptions = {}): Promise<void> {
    const signal = signalOf(options);
    return this.delivery.lease.extend(leaseMs, { signal });
  }

  async #nack(nack: Nack, options: DelayOptions): Promise<void> {
    checkOptions(options, 'delayMs', 'signal');
    const { delayMs, signal } = options;
    if (delayMs !== undefined) nack.delayMs = integer('delayMs', Math.ceil(delayMs), 0, MAX_DELAY_MS);
    await this.delivery.lease.nack(this.delivery.index, nack, { signal });
  }
}

/** Returns the lease of consecutive messages, and the indexes of the first and the last in it. */
export function rangeOf<T>(
  messages: readonly PoppedMessage<T>[],
): { lease: Lease; first: number; last: number } | undefined {
  if (!messages[0]) return undefined;
  const { lease, index } = messages[0].delivery;
  if (messages.some(({ delivery }, i) => delivery.lease !== lease || delivery.index !== index + i)) {
    throw invalidArgument('the messages must be of one pop, in order and without gaps');
  }
  return { lease, first: index, last: index + messages.length - 1 };
}

/** Returns as much of an error's text as a dead letter keeps. */
export function errorText(error: unknown, includeStack = false): string {
  return [describe(error), ...(includeStack ? stackFrames(error) : [])].join('\n').slice(0, 4096);
}
