import { acknowledge } from './ack.js';
import { now } from './clock.js';
import { encode } from './codec.js';
import { invalidArgument, LeaseLostError, QueengateError } from './errors.js';
import { Retry } from './retry.js';
import { seconds, sleep } from './time.js';
import { type BuildTransaction, Transaction, type TransactionResult } from './transaction.js';
import { type Call, type CallOptions, MAX_OUTAGE_MS, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';

/** The report for a message that was not completed. It ends the lease, and later messages are delivered again. */
export interface Nack {
  status: 'failed' | 'retry' | 'dlq';
  error?: string;
  delayMs?: number;
  holdPartition?: boolean;
}

/** How a consumer times and retries the requests of its leases. */
export interface LeasePolicy {
  readonly leaseMs: number;
  /** The timeout of one ack or renewal. */
  readonly attemptMs: number;
  readonly onRetry: (error: unknown) => void;
  readonly shutdown: { hasBegun(): boolean };
}

/** Bounds the size of a request, since each nack carries an error text. */
const MAX_NACKS = 100;

export function leaseLost(message: string, cause?: unknown): LeaseLostError {
  return new LeaseLostError(message, { code: 'invalid_lease', cause });
}

/**
 * The messages of one lease, which are of one partition. An ack completes all earlier messages too, so they are settled
 * strictly in order, with one request at a time.
 *
 * A nack ends the lease. On an unordered queue a consumer therefore defers it and runs the rest of the batch. Any request
 * that settles a later message carries the deferred nacks, or it would complete their messages.
 */
export class Lease {
  /** The lease expires one length after this, by `now()`: when it arrived, or its last successful renewal was sent. */
  confirmedAt = now();
  /** How many messages are finished or have a deferred nack. The server may not know of all of them yet. */
  completed = 0;
  /** Whether a commit that ends the lease is in flight. */
  ending = false;
  /** When the first nack was deferred, by `now()`. */
  deferredAt: number | undefined;
  /** The offset of the job whose cancel has ended the lease, once the server has said so. */
  cancelledOffset: number | undefined;
  /** For a prefetched job: when it must have started, by `now()`. */
  startBy: number | undefined;
  /** By the index of the message, in order. */
  readonly #deferred = new Map<number, Nack>();
  #requestFailed = false;
  #acknowledged = 0;
  #nacked = false;
  #lastRequest: Promise<unknown> = Promise.resolve();

  constructor(
    readonly transport: Transport,
    readonly messages: wire.Message[],
    /** The earliest time at which the server may have granted or last renewed the lease, by `now()`. */
    public renewedAt: number,
    /** The text of each payload, if the queue has a codec. */
    readonly payloadTexts: (string | undefined)[] | undefined,
    private readonly policy?: LeasePolicy,
  ) {}

  /** Whether this client has ended the lease, by a nack or by acknowledging every message. */
  get ended(): boolean {
    return this.#nacked || this.#acknowledged === this.messages.length;
  }

  get unordered(): boolean {
    return this.messages[0]?.unordered === true;
  }

  /** Resolves when no ack or commit is in flight. */
  idle(): Promise<unknown> {
    return this.#lastRequest;
  }

  /** Whether the nack of the current message can wait. After a failed commit, the server may have completed it. */
  get mayDefer(): boolean {
    const next = this.messages[this.completed + 1];
    return next?.unordered === true && !this.#requestFailed && this.#deferred.size + 1 < MAX_NACKS;
  }

  /** Keeps the nack of the current message for a later request, and moves on to the next message. */
  defer(nack: Nack): void {
    this.deferredAt ??= now();
    this.#deferred.set(this.completed++, nack);
  }

  /** Acknowledges the completed messages before the first deferred nack. */
  checkpoint(options: CallOptions): Promise<void> {
    return this.#inTurn(async () => {
      const [count = this.completed] = this.#deferred.keys();
      if (!this.ended) await this.#send(count, undefined, options);
    });
  }

  /** Acknowledges the completed messages, and sends the deferred nacks. */
  flush(options: CallOptions): Promise<void> {
    return this.#inTurn(async () => {
      if (!this.ended) await this.#send(this.completed, undefined, options);
    });
  }

  /** Like `flush`, when every message is completed. `send` makes the first attempt, and returns a failure to retry. */
  completeWith(
    send: (acks: wire.AckRequest[]) => Promise<QueengateError | undefined>,
    signal: AbortSignal,
  ): Promise<void> {
    return this.#inTurn(async () => {
      if (this.ended) return;
      const failure = await send(this.#wireAcks(this.completed));
      if (failure) {
        const retry = this.#retry();
        // Even a final error gets a lone attempt, since the pop or another worker's ack may have caused it.
        await sleep(retry.next(failure, true) ?? 0, signal);
        await this.#send(this.completed, undefined, { signal }, retry);
      }
      this.#acknowledged = this.completed;
    });
  }

  /** Repeats the ack of `completeWith` while its first attempt is still in flight. */
  repeatCompletion(signal: AbortSignal): Promise<void> {
    return this.#send(this.completed, undefined, { signal }, this.#retry({ unsure: true }));
  }

  /** Returns the ack that gives a prefetched job back. */
  unstartedAck(): wire.AckRequest {
    return { ...this.#wireAck(0, { status: 'retry' }), unstarted: true };
  }

  /** Acknowledges the messages from `first` to `last`. */
  ack(first: number, last: number, options: CallOptions): Promise<void> {
    return this.#inTurn(async () => {
      this.#checkOrder(first);
      await this.#send(last + 1, undefined, options);
    });
  }

  /** Acknowledges the completed messages and reports the one at `index`, in one request. */
  nack(index: number, nack: Nack, options: CallOptions): Promise<void> {
    return this.#inTurn(async () => {
      this.#checkOrder(index);
      if (index < this.completed) throw invalidArgument('the message is already acknowledged');
      await this.#send(index, nack, options);
    });
  }

  /** Builds a transaction, and commits it together with the ack of the messages from `first` to `last`. */
  async commit(first: number, last: number, build: BuildTransaction, options: CallOptions): Promise<TransactionResult> {
    const transaction = new Transaction(this.transport.tracer());
    await build(transaction);
    return this.#inTurn(async () => {
      this.#checkOrder(first);
      if (first < this.completed) throw invalidArgument('the message is already acknowledged');
      const deferred = [...this.#deferred].map(([at, nack]) => this.#wireAck(at, nack));
      this.ending = last === this.messages.length - 1 || deferred.length > 0;
      const acks = [...deferred, ...this.#batchAcks(first, last, transaction)];
      const result = await transaction.commit(this.transport, options, acks, this.#retry({ commit: true }));
      // An existing marker rolls the ack back as well.
      if (result.alreadyDone) await this.#send(last + 1, undefined, options);
      this.completed = this.#acknowledged = last + 1;
      this.#nacked = deferred.length > 0;
      return result;
    }).finally(() => (this.ending = false));
  }

  async extend(
    leaseMs: number,
    call: Pick<Call<unknown>, 'signal' | 'retry' | 'timeoutMs' | 'onOverdue'>,
  ): Promise<void> {
    const { body, sentAt } = await this.transport.send<wire.ExtendResult>({
      ...call,
      method: 'POST',
      slots: 'lease',
      underLease: true,
      path: `/lease/${segment(this.#wireAck(0).leaseId)}/extend`,
      body: encode<wire.ExtendRequest>({ seconds: seconds('leaseMs', leaseMs) }),
      repeatable: true,
    });
    if (!body.success) {
      const cancelledOffset = (this.cancelledOffset ??= body.cancelledOffset);
      if (cancelledOffset === undefined) throw leaseLost('the lease has expired or ended');
      const message = `the lease has ended, because the job at offset ${cancelledOffset} was cancelled`;
      throw new LeaseLostError(message, { code: 'invalid_lease', cancelledOffset });
    }
    if (sentAt > this.renewedAt) this.renewedAt = this.confirmedAt = sentAt;
  }

  /**
   * The deadline ignores later renewals, or they would keep a failing call alive for ever. A late ack is at worst
   * refused, so it waits for a gateway on any queue, unless that would delay a shutdown.
   */
  #retry({ unsure = false, commit = false } = {}): Retry {
    const { transport, policy, confirmedAt } = this;
    if (!policy) return new Retry(transport.retryMs, unsure);
    const deadline = (error: QueengateError) => {
      const patient = !commit && !policy.shutdown.hasBegun();
      if (patient && !error.status) return confirmedAt + policy.leaseMs + MAX_OUTAGE_MS;
      return transport.leaseDeadline(confirmedAt, policy.leaseMs, commit ? this.unordered : patient);
    };
    const lateAck = !commit && now() >= transport.leaseDeadline(confirmedAt, policy.leaseMs);
    const withoutBudget = () => lateAck && policy.shutdown.hasBegun();
    return new Retry(transport.retryMs, unsure, { ...policy, deadline, withoutBudget });
  }

  #inTurn<T>(request: () => Promise<T>): Promise<T> {
    const result = this.#lastRequest.then(request);
    this.#lastRequest = result.catch((error: unknown) => {
      this.#requestFailed = true;
      if (error instanceof QueengateError) this.cancelledOffset ??= error.cancelledOffset;
    });
    return result;
  }

  #checkOrder(index: number): void {
    if (this.#nacked) throw leaseLost('the lease ended when a message was failed, released or rejected');
    if (index > this.completed)
      throw invalidArgument('settle the earlier messages of the pop first, or they are skipped');
  }

  #wireAck(index: number, nack?: Nack): wire.AckRequest {
    const { transactionId, partitionId, leaseId, consumerGroup } = this.messages[index] as wire.Message;
    return { transactionId, partitionId, leaseId, consumerGroup, status: 'completed', ...nack };
  }

  /** In an ordered batch, the last ack completes all messages and the first is named in a refusal. */
  #batchAcks(first: number, last: number, transaction: Transaction): wire.AckRequest[] {
    if (first === last) return [this.#wireAck(last)];
    // The server warns of a delayed push that has the id of an ack.
    if (this.unordered || transaction.hasTimers)
      return this.messages.slice(first, last + 1).map((_, i) => this.#wireAck(first + i));
    return [this.#wireAck(first), this.#wireAck(last)];
  }

  /** Returns the unsent acks and deferred nacks of the first `count` messages. */
  #wireAcks(count: number): wire.AckRequest[] {
    const acks = [];
    for (let i = this.#acknowledged; i < count; i++) acks.push(this.#wireAck(i, this.#deferred.get(i)));
    return acks;
  }

  /** Settles the first `count` messages, and reports `nack` for the next. */
  async #send(count: number, nack: Nack | undefined, { signal }: CallOptions, retry?: Retry): Promise<void> {
    const acks = this.#wireAcks(count);
    if (nack) acks.push(this.#wireAck(count, nack));
    if (acks.length === 0) return;
    await acknowledge(this.transport, acks, {
      signal,
      retry: retry ?? this.#retry(),
      timeoutMs: this.policy?.attemptMs,
    });
    this.#acknowledged = Math.max(this.#acknowledged, count);
    this.completed = Math.max(this.completed, count);
    this.#nacked = acks.some(({ status }) => status !== 'completed');
  }
}
