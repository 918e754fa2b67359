import { now, startTimer } from './clock.js';
import { UnavailableError } from './errors.js';
import type { Pending } from './http.js';

export const GENERAL_SLOTS = 128;
/** For acks and renewals, so that they never wait behind pushes. */
export const LEASE_SLOTS = 64;
const MAX_WAIT_MS = 600_000;

/** A call has waited for a slot as long as it may. It is not retried. */
export class SlotTimeoutError extends UnavailableError {}

/** A semaphore that bounds the requests in flight. Attempts get their slots in order of arrival. */
export class Slots {
  readonly #waiters = new Set<() => void>();
  /** An iterator sees later additions. A new one would scan past the deleted entries each time. */
  readonly #oldest = this.#waiters.values();
  #used = 0;
  #progressAt = -Infinity;

  constructor(private readonly size: number) {}

  tryAcquire(): boolean {
    if (this.#used === this.size) return false;
    this.#used++;
    return true;
  }

  /** Waits for a slot after `tryAcquire` has failed. It gives up if no request makes progress for `timeoutMs`. */
  wait(timeoutMs: number): Pending<void> {
    return this.waitFor(
      (grant) => this.#waiters.add(grant),
      `the client has ${this.size} requests in flight`,
      timeoutMs,
    );
  }

  /** Waits like `wait`, until the function that `enqueue` receives is called. `obstacle` describes the wait in errors. */
  waitFor(enqueue: (grant: () => void) => void, obstacle: string, timeoutMs: number): Pending<void> {
    const giveUpAt = now() + MAX_WAIT_MS;
    let abort: (reason: Error) => void;
    const result = new Promise<void>((resolve, reject) => {
      const grant = () => {
        this.#waiters.delete(grant);
        cancelTimer();
        resolve();
      };
      abort = (reason) => {
        this.#waiters.delete(grant);
        cancelTimer();
        reject(reason);
      };
      const check = () => {
        const stalledAt = this.#progressAt + timeoutMs;
        const busy = `request not sent: ${obstacle}`;
        const details = { code: 'connection_failed' };
        if (now() >= giveUpAt) abort(new SlotTimeoutError(`${busy}, and it has waited for ten minutes`, details));
        else if (now() >= stalledAt)
          abort(new UnavailableError(`${busy}, and none succeeded in ${timeoutMs} ms`, details));
        else cancelTimer = startTimer(check, Math.min(stalledAt, giveUpAt) - now());
      };
      let cancelTimer = startTimer(check, Math.min(timeoutMs, MAX_WAIT_MS));
      enqueue(grant);
    });
    return { result, abort: (reason) => abort(reason) };
  }

  /** Frees the slot of a request. A status below 500 counts as progress. */
  release(status: number | undefined): void {
    if (status !== undefined && status < 500) this.#progressAt = now();
    if (this.#waiters.size === 0) this.#used--;
    else this.#oldest.next().value?.();
  }
}
