import type { Popped } from '../ack.js';
import { afterTurn, now } from '../clock.js';
import { MAX_DELAY_MS } from '../errors.js';
import type { Lease } from '../lease.js';
import { pop, toLeases } from '../pop.js';
import { isTemporary, NoRetry, pauseMs, RateLimitRetry } from '../retry.js';
import { onAbort, sleep } from '../time.js';
import type { Context } from './context.js';

const POLL_MS = 30_000;
/** The wait of every poll but the main one, and thus the time until an idle consumer is back to one. */
const EXTRA_POLL_MS = 1000;
const MAX_POLLS = 4;
/** A poll that gets messages within this time shows that the queue is busy. */
const BUSY_MS = 500;
/** An empty response within this time is from a paused or draining broker, and must not cause a busy loop. */
const MIN_EMPTY_POLL_MS = 200;

interface IdleWorker {
  resolve(lease: Lease | undefined): void;
  reject(error: unknown): void;
}

/** Lets free workers share polls. A poll asks for one lease per worker; only acks prefetch. */
export class Polls {
  /** False if the server ignores `leases` for this kind of pop. Every delivery updates it. */
  severalLeases = true;
  /** The workers for which no poll is asking. */
  readonly #idle: IdleWorker[] = [];
  readonly #requests = new Set<Promise<unknown>>();
  #limit = 1;
  /** Includes the polls that pause after a failure. */
  #running = 0;
  #hasMainPoll = false;
  #scheduled = false;
  #failures = 0;
  #loggedCause: string | undefined;

  constructor(
    private readonly context: Context,
    private readonly hasCodec: boolean,
  ) {
    onAbort(context.shutdown.stopping, () => this.#schedule());
  }

  /** Waits for a worker's next lease. Resolves to nothing after a stop, and rejects on an error that no retry cures. */
  take(): Promise<Lease | undefined> {
    return new Promise((resolve, reject) => {
      this.#idle.push({ resolve, reject });
      this.#schedule();
    });
  }

  /** Returns the leases that a poll or an ack has brought. */
  receive(popped: Popped, leasedAt: number): Lease[] {
    if (popped.messages.length > 0) this.severalLeases = Boolean(popped.leases);
    return toLeases(this.context.transport, popped, this.hasCodec, this.context, leasedAt);
  }

  /** Resolves when the polls that are open now have ended. */
  ended(): Promise<unknown> {
    return Promise.allSettled(this.#requests);
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    afterTurn(() => {
      this.#scheduled = false;
      this.#start();
    });
  }

  #start(): void {
    const { concurrency, shutdown } = this.context;
    if (shutdown.hasBegun()) for (const worker of this.#idle.splice(0)) worker.resolve(undefined);
    const size = Math.ceil(concurrency / this.#limit);
    while (this.#idle.length > 0 && (!this.#hasMainPoll || this.#running < this.#limit)) {
      void this.#run(this.#idle.splice(0, size), !this.#hasMainPoll);
    }
  }

  async #run(workers: IdleWorker[], main: boolean): Promise<void> {
    this.#running++;
    this.#hasMainPoll = true;
    let pause = 0;
    try {
      pause = await this.#poll(workers, main).catch((error: unknown) => this.#failed(error, main));
    } catch (error) {
      for (const worker of workers.splice(0)) worker.reject(error);
    }
    this.#idle.push(...workers);
    if (pause > 0) {
      this.#schedule();
      await sleep(pause, this.context.shutdown.stopping);
    }
    this.#running--;
    if (main) this.#hasMainPoll = false;
    this.#schedule();
  }

  /** Removes the workers that get a lease, and returns the pause before the next poll. */
  async #poll(workers: IdleWorker[], main: boolean): Promise<number> {
    const { transport, queue, options, leaseMs, shutdown, lostPops } = this.context;
    const began = now();
    // No poll retries an outage, so that it is logged at once. Only the main one waits for a rate limit or a poll slot.
    const retry = main ? new RateLimitRetry() : new NoRetry();
    const poll = { leases: workers.length, waitMs: main ? POLL_MS : EXTRA_POLL_MS, signal: shutdown.abortingPolls };
    const request = pop(transport, queue, { ...options, ...poll, retry, onLost: lostPops.add });
    this.#requests.add(request);
    const popped = await request.finally(() => this.#requests.delete(request));
    // Only the server's clock tells a long wait from a slow response. If ours is ahead, that costs one early renewal.
    const ageMs = Date.now() + leaseMs - Date.parse(popped.messages[0]?.leaseExpiresAt ?? '');
    const leases = this.receive(popped, ageMs > 0 ? Math.max(now() - ageMs, began) : now());
    for (const lease of leases) workers.pop()?.resolve(lease);

    const tookMs = now() - began;
    this.#limit = leases.length === 0 ? 1 : Math.min(this.#limit + (tookMs < BUSY_MS ? 1 : 0), MAX_POLLS);
    if (!main) return 0;
    this.#loggedCause = undefined;
    if (leases.length === 0 && tookMs < MIN_EMPTY_POLL_MS) return pauseMs(++this.#failures);
    this.#failures = 0;
    return 0;
  }

  /** Returns the pause before the next poll, or throws the error if no retry cures it. */
  #failed(error: unknown, main: boolean): number {
    const { transport, queue, shutdown } = this.context;
    this.#limit = 1;
    if (shutdown.hasBegun()) return 0;
    if (!isTemporary(error)) throw error;
    if (!main) return error.retryAfterMs ?? 0;
    const cause = error.code === 'degraded' ? error.message : error.code;
    if (cause !== this.#loggedCause) {
      this.#loggedCause = cause;
      transport.warn(`cannot pop from ${queue} (${error.code}); will retry`, error);
    }
    return Math.min(pauseMs(++this.#failures, error.retryAfterMs), MAX_DELAY_MS);
  }
}
