import { type CancelTimer, now, startTimer } from '../clock.js';
import { describe, LeaseLostError } from '../errors.js';
import { type Lease, leaseLost } from '../lease.js';
import { NoRetry, pauseAfter } from '../retry.js';
import { sleep } from '../time.js';
import type { Context } from './context.js';
import { BlockWatch, urgent } from './event-loop.js';

const CHECKPOINT_MS = 1000;
const PAUSED_CHECK_MS = 100;

/**
 * Renews a lease and acknowledges its completed messages while handlers run, and reports its loss. Most leases end
 * before either is due, so it starts with nothing but timers.
 */
export class Renewal {
  lost = false;
  /** The lease deadline has passed. Unless a request was refused too, the server may still hold the lease. */
  expired = false;
  /** The handlers have ended. Renewals go on, but only an ack can now show that the lease is lost. */
  acknowledging = false;
  /** Cancels the running handler. */
  onLost: ((error: Error) => void) | undefined;
  readonly blocks = new BlockWatch();
  readonly #timers: CancelTimer[];
  #stopped: AbortController | undefined;
  #lastFailure: unknown;
  #ackFailed = false;

  constructor(
    private readonly context: Context,
    private readonly lease: Lease,
  ) {
    this.#timers = [startTimer(() => void this.#renew(), this.#untilDue())];
    if (lease.messages.length > 1) this.#timers.push(startTimer(() => void this.#checkpoint(), CHECKPOINT_MS));
  }

  stop(): void {
    for (const cancel of this.#timers) cancel();
    this.#stopped?.abort();
    this.blocks.end();
  }

  /** Returns a short pause while the lease may have expired, because another worker may then have its messages. */
  pauseAfterExpiry(): Promise<unknown> | undefined {
    const { leaseMs, shutdown } = this.context;
    if (now() - this.lease.renewedAt < leaseMs || this.lost || this.lease.ended || shutdown.hasBegun())
      return undefined;
    return sleep(PAUSED_CHECK_MS);
  }

  ackFailed(error: unknown): void {
    const { transport, queue } = this.context;
    if (error instanceof LeaseLostError || this.lease.cancelledOffset !== undefined) this.#lose(error as Error);
    if (this.lost || this.#ackFailed) return;
    this.#ackFailed = true;
    transport.warn(`cannot confirm an ack on ${queue}; messages may be delivered again`, error);
  }

  #untilDue(): number {
    return this.lease.renewedAt + this.context.leaseMs / 3 - now();
  }

  async #checkpoint(): Promise<void> {
    const { signal } = (this.#stopped ??= new AbortController());
    const options = { signal: this.context.shutdown.abandoningAcks };
    while (!this.acknowledging && !signal.aborted) {
      await urgent(this.lease.checkpoint(options)).catch((error: unknown) => this.ackFailed(error));
      await sleep(CHECKPOINT_MS, signal);
    }
  }

  async #renew(): Promise<void> {
    const { signal } = (this.#stopped ??= new AbortController());
    const { leaseMs, onRetry } = this.context;
    void this.#watchDeadline(signal);
    for (let failures = 0, running = true; running && !this.lease.ended;) {
      try {
        await urgent(this.#renewOnce(signal));
        [failures, this.#lastFailure] = [0, undefined];
        running = await sleep(this.#untilDue(), signal);
      } catch (error) {
        if (error instanceof LeaseLostError) return this.#giveUp(error);
        if (!signal.aborted) onRetry(error);
        this.#lastFailure = error;
        running = await sleep(pauseAfter(error, ++failures, leaseMs), signal);
      }
    }
  }

  /** Fails when the response is overdue. The request then stays open, and a late success still counts. */
  #renewOnce(signal: AbortSignal): Promise<void> {
    const { leaseMs, attemptMs } = this.context;
    return new Promise((resolve, reject) => {
      const onOverdue = () => reject(new Error(`no response within ${attemptMs} ms`));
      this.lease
        .extend(leaseMs, { signal, timeoutMs: attemptMs, retry: new NoRetry(), onOverdue })
        .then(resolve, reject);
    });
  }

  /** Renewals and outage reports move the deadline while this waits. */
  async #watchDeadline(signal: AbortSignal): Promise<void> {
    const { transport, leaseMs } = this.context;
    const leftMs = () => transport.leaseDeadline(this.lease.confirmedAt, leaseMs, this.lease.unordered) - now();
    do {
      if (!(await sleep(leftMs(), signal))) return;
    } while (leftMs() > 0);
    this.expired = true;
    const cause = this.#lastFailure ? `: ${describe(this.#lastFailure)}` : '';
    await this.#giveUp(leaseLost(`the lease expired before it could be renewed${cause}`, this.#lastFailure));
  }

  async #giveUp(error: Error): Promise<void> {
    if (this.lease.ending) await this.lease.idle();
    if (!this.acknowledging) this.#lose(error);
    this.#stopped?.abort();
  }

  #lose(error: Error): void {
    if (this.lost || this.lease.ended) return;
    this.context.transport.warn(this.#describeLoss(), error);
    this.lost = true;
    this.stop();
    this.onLost?.(error);
  }

  #describeLoss(): string {
    const { queue, leaseMs } = this.context;
    const { messages, cancelledOffset } = this.lease;
    if (cancelledOffset !== undefined) {
      const others = messages.length > 1 ? '; the other unacknowledged jobs of its lease will be delivered again' : '';
      return `the job at offset ${cancelledOffset} of ${queue} was cancelled${others}`;
    }
    const blockedMs = Math.round(this.blocks.longestMs());
    const cause =
      blockedMs < leaseMs / 3
        ? ''
        : ` because the event loop was blocked for ${blockedMs} ms (raise leaseMs from ${leaseMs}, or use a worker thread)`;
    return `lost a lease on ${queue}${cause}; its unacknowledged messages will be delivered again`;
  }
}
