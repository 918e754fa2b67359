import { now } from './clock.js';
import { QueengateError, RateLimitError, UnavailableError } from './errors.js';
import type { ResponseHeaders } from './http.js';
import { SlotTimeoutError } from './slots.js';

const MAX_RATE_LIMIT_WAIT_MS = 120_000;

/** Reports whether an error may go away by itself. */
export function isTemporary(error: unknown): error is RateLimitError | UnavailableError {
  return error instanceof RateLimitError || error instanceof UnavailableError;
}

/** Returns the pause after `failures` failures in a row. A wait that the server asked for is not shortened. */
export function pauseMs(failures: number, retryAfterMs = 0): number {
  if (retryAfterMs > 0) return retryAfterMs * (1 + Math.random() / 20);
  return Math.min(125 * 2 ** failures, 2000) * (1 - Math.random() / 2);
}

/** Returns the pause after `error`. Only a rate limit may take more than a third of a lease. */
export function pauseAfter(error: unknown, failures: number, leaseMs = Infinity): number {
  const known = error instanceof QueengateError ? error : undefined;
  return Math.min(pauseMs(failures, known?.retryAfterMs), known?.status === 429 ? Infinity : leaseMs / 3);
}

/** Reads `Retry-After`. A date is measured against the response's `Date`, so the local clock does not matter. */
export function retryAfterMs(headers: ResponseHeaders): number | undefined {
  const text = headers.get('retry-after') ?? '';
  const sentAt = Date.parse(headers.get('date') ?? '') || Date.now();
  const ms = /^[\d.]+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - sentAt;
  return ms > 0 ? ms : undefined;
}

/** The consumer's lease that a call settles. The call outlasts its budget until the deadline. */
interface RetryLease {
  leaseMs: number;
  deadline(error: QueengateError): number;
  /** Whether the deadline alone decides, without the budget for failures. */
  withoutBudget(): boolean;
  onRetry(error: unknown): void;
}

/** The retry budget of one call. Failures and rate limits have separate budgets. */
export class Retry {
  #attempts = 0;
  #failingSince: number | undefined;
  #limitedSince: number | undefined;

  constructor(
    private readonly budgetMs: number,
    /** Whether an attempt may have taken effect although it failed. */
    public unsure = false,
    private readonly lease?: RetryLease,
  ) {}

  /** Records a failed attempt. Returns the pause before the next one, or undefined to give up. */
  next(error: QueengateError, repeatable: boolean): number | undefined {
    this.unsure ||= error.outcome === 'unknown';
    if (this.unsure) error.outcome = 'unknown';
    if (!isTemporary(error) || error instanceof SlotTimeoutError || (this.unsure && !repeatable)) return undefined;
    const { lease } = this;
    const limited = error.status === 429;
    const time = now();
    const wait = limited || !lease ? (error.retryAfterMs ?? 0) : 0;
    if (wait > MAX_RATE_LIMIT_WAIT_MS && (!lease || time + wait >= lease.deadline(error))) return undefined;
    if (limited) this.#failingSince = undefined;
    const spent = limited
      ? time - (this.#limitedSince ??= time) >= MAX_RATE_LIMIT_WAIT_MS
      : time - (this.#failingSince ??= time) >= this.budgetMs || lease?.withoutBudget();
    if (spent && (!lease || time >= lease.deadline(error))) return undefined;
    lease?.onRetry(error);
    return pauseAfter(error, ++this.#attempts, lease?.leaseMs);
  }
}

/** Retries only after a 429. */
export class RateLimitRetry extends Retry {
  constructor(private readonly onRetry?: (error: unknown) => void) {
    super(0);
  }

  override next(error: QueengateError, repeatable: boolean): number | undefined {
    const pause = super.next(error, repeatable);
    if (pause !== undefined) this.onRetry?.(error);
    return pause;
  }
}

/** Gives up after one attempt, even on a rate limit. */
export class NoRetry extends Retry {
  constructor() {
    super(0);
  }

  override next(): undefined {
    return undefined;
  }
}
