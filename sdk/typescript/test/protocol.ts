// The lines that the conformance suite sends to the driver. Each op uses only some of the fields.
import type { ItemOptions, JobState, Message, QueueSettings } from '../src/index.js';

export type BaseMessageFields = Pick<
  Message,
  'transactionId' | 'partition' | 'data' | 'headers' | 'deliveryAttempt' | 'failures' | 'lastAttempt'
>;

export interface Item extends ItemOptions {
  data?: unknown;
  bad?: 'nan' | 'surrogate' | 'missing';
  cancelAfterMs?: number;
  delayMs?: number;
  dedupUntil?: 'started' | 'finished';
  replace?: boolean;
  at?: string;
}

export interface Step {
  op: string;
  queue: string;
  item: Item;
  ns: string;
  key: string;
  value: unknown;
  ttlMs: number;
  delayMs: number;
}

export interface Reply {
  delivery: number;
  action: 'return' | 'generator' | 'throw' | 'crash' | 'reject' | 'later' | 'hold' | 'block' | 'commit' | 'pushEach';
  queue: string;
  items: Item[];
  concurrency?: number;
  text: string;
  delayMs: number;
  steps: Step[];
}

export interface Command extends Omit<Step, 'queue'> {
  id: number;
  client: {
    url: string;
    key?: string;
    keys?: string[];
    cluster?: string;
    name?: string;
    retryMs?: number;
    timeoutMs?: number;
    spool?: boolean;
    tracing?: boolean;
  };
  trace?: Record<string, string>;
  queue?: string;
  items: Item[];
  steps: Step[];
  raw?: boolean;
  numbers?: boolean;
  group: string;
  partition?: string;
  from?: 'all' | 'new';
  batch?: number;
  waitMs?: number;
  ack?: boolean;
  use?: number;
  concurrency?: number;
  leaseMs?: number;
  backoffMs?: number;
  timeoutMs?: number;
  stopTimeoutMs?: number;
  includeStack?: boolean;
  stubborn?: boolean;
  quick?: string;
  ordered?: boolean;
  options: Partial<QueueSettings>;
  prefix: string;
  expect?: number;
  delta: number;
  name: string;
  cron: string;
  timezone: string;
  state: JobState;
  timerKey?: string;
  deadLetter: string;
  durationMs: number;
  count: number;
  partitions?: number;
  payloadBytes?: number;
  buffer?: number;
}
