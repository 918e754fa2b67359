export interface ItemOptions {
  /** Messages of one partition are delivered in order. Default: `Default`. */
  partition?: string;
  /** A partition stores each id once within the deduplication window. Default: a random UUID. */
  transactionId?: string;
  headers?: Record<string, string>;
}

export const ITEM_OPTIONS = ['partition', 'transactionId', 'headers'] as const;

export interface Item<T> extends ItemOptions {
  data: T;
}

export interface PushResult {
  /** `buffered`: a broker holds the message on disk until its database is back. It has no id or offset yet. */
  status: 'queued' | 'duplicate' | 'buffered';
  transactionId: string;
  messageId: string | null;
  offset: number | null;
}
