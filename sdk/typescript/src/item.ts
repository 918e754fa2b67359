export interface ItemOptions {
  /** Messages of one partition are delivered in order. Default: `Default`. */
  partition?: string;
  /** A partition stores each id once within the deduplication window. Default: a new version 7 UUID. */
  transactionId?: string;
  headers?: Record<string, string>;
}

/**
 * `delayMs` or `at` makes the message a delayed job, which enters its partition only then. It needs a plan with timers. It
 * is a duplicate also while another delayed job of the partition has its id. A push without a delay sees those only
 * with `dedupUntil`.
 */
export interface PushOptions extends ItemOptions {
  delayMs?: number;
  /** By the server's clock. */
  at?: Date;
  /**
   * Frees `transactionId` for this push as soon as the newest job with it has started or finished. Such a push, and any
   * in the same request, is never buffered. A retry after a lost response can cost one extra run.
   */
  dedupUntil?: 'started' | 'finished';
  /**
   * Overwrites the time, data and headers of the delayed job with this `transactionId`, or else adds one. It needs
   * `delayMs` or `at`. A job with the id that is already due stays, and makes the push a duplicate only under `dedupUntil`.
   */
  replace?: boolean;
}

export const TIMER_OPTIONS = ['partition', 'transactionId', 'headers', 'delayMs', 'at'] as const;
export const PUSH_OPTIONS = [...TIMER_OPTIONS, 'dedupUntil', 'replace'] as const;

export interface Item<T> extends PushOptions {
  data: T;
}

export interface PushResult {
  /** `buffered`: a broker holds the message on disk until its database is back. It has no id or offset yet. */
  status: 'queued' | 'duplicate' | 'buffered';
  transactionId: string;
  messageId: string | null;
  /** Null for a delayed job. */
  offset: number | null;
}
