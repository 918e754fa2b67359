export interface ItemOptions {
  /** Messages of one partition are delivered in order. Default: `Default`. */
  partition?: string;
  /** A partition stores each id once within the deduplication window. Default: a random UUID. */
  transactionId?: string;
  headers?: Record<string, string>;
}

/**
 * `delayMs` or `at` makes the message a delayed job, which enters its partition only then. It needs a plan with timers. It
 * is a duplicate also while another delayed job of the partition has its id; a push without a delay does not see those.
 */
export interface PushOptions extends ItemOptions {
  delayMs?: number;
  /** By the server's clock. */
  at?: Date;
}

export const PUSH_OPTIONS = ['partition', 'transactionId', 'headers', 'delayMs', 'at'] as const;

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
