// The JSON that the SDK exchanges with the server. Each interface has the name of its schema in /openapi.json, and
// test/wire.test.ts compares the two.

export interface Error {
  error: string;
  code: string;
  request_id: string;
  retry_after_ms: number;
  outcome: 'none' | 'unknown';
  limit?: { name: string; limit: number; used: number; unit: string };
  docs?: string;
}

export interface PushItem {
  queue: string;
  partition?: string;
  transactionId: string;
  headers?: Record<string, string>;
  dedupUntil?: 'started' | 'finished';
}

export interface PushResult {
  message_id: string;
  status: 'queued' | 'duplicate' | 'buffered' | 'failed';
  offset?: number;
  error?: string;
  code?: string;
  outcome?: 'none' | 'unknown';
}

export interface PopAnswer {
  messages: Message[];
  leases?: boolean;
  prefetch?: boolean;
}

export interface Message {
  id: string;
  transactionId: string;
  queue: string;
  partition: string;
  partitionId: string;
  offset: number;
  data: unknown;
  headers?: Record<string, string>;
  createdAt: string;
  leaseId: string;
  leaseExpiresAt?: string | null;
  consumerGroup: string;
  deliveryAttempt: number;
  failures?: number;
  lastAttempt?: boolean;
  retryBackoffMs?: number;
  unordered?: boolean;
}

export interface AckRequest {
  transactionId: string;
  partitionId: string;
  leaseId: string;
  consumerGroup: string;
  status: string;
  error?: string;
  delayMs?: number;
  holdPartition?: boolean;
  unstarted?: boolean;
}

export interface AckBatchRequest {
  consumerGroup: string;
  acknowledgments: AckRequest[];
}

export interface AckResult {
  success: boolean;
  error: string | null;
  code?: string;
  outcome?: 'none' | 'unknown';
  cancelledOffset?: number;
}

export interface LostPops {
  queue?: string;
  consumerGroup?: string;
  popIds: string[];
}

export interface ExtendRequest {
  seconds: number;
}

export interface ExtendResult {
  success: boolean;
  cancelledOffset?: number;
}

export interface TransactionResult {
  success: boolean;
  results?: {
    duplicate?: boolean;
    queueName?: string;
    transactionId?: string;
    status?: string;
    queue?: string;
    txn?: string | null;
  }[];
  reason?: string;
  code?: string;
  error?: string;
  failedIndex?: number;
  kvReason?: string;
  cancelledOffset?: number;
  value?: unknown;
}

export interface KVOperation {
  op: 'get' | 'getMany' | 'getPrefix' | 'check' | 'put' | 'putIfAbsent' | 'delete' | 'incr';
  ns: string;
  key?: string;
  value?: unknown;
  ttlSeconds?: number;
  forever?: boolean;
  expect?: number;
  required?: boolean;
  delta?: number;
  min?: number;
  max?: number;
  keys?: string[];
  prefix?: string;
  after?: string;
}

export interface KVRow {
  key: string;
  value?: unknown;
  version: number;
  expiresAt: string | null;
}

export interface KVResult {
  key: string;
  value?: unknown;
  version: number;
  expiresAt: string | null;
  found?: boolean;
  applied?: boolean;
  reason?: string;
  rows?: KVRow[];
  nextAfter?: string | null;
}

export interface LockOperation {
  op: 'acquire' | 'renew' | 'release' | 'get';
  name: string;
  owner?: string;
  ttlSeconds?: number;
  limit?: number;
  token?: number;
  slot?: number;
}

export interface LockResult {
  reason?: string;
  slot: number;
  token: number;
  guard: KVOperation;
}

export interface TimerOperation {
  op: 'schedule' | 'reschedule' | 'cancel' | 'push';
  dedupUntil?: 'started' | 'finished';
  replace?: boolean;
  queue: string;
  timerKey?: string;
  partition?: string;
  delayMs?: number;
  runAt?: string;
  txn?: string;
  payload?: string;
  headers?: Record<string, string>;
}

export interface TimerResult {
  status: 'scheduled' | 'rescheduled' | 'cancelled' | 'absent' | 'duplicate';
  messageId: string;
  deliverAt: string;
}

export interface Timer {
  found?: boolean;
  timerKey: string;
  partition: string;
  deliverAt: string;
  payload?: string;
  payloadZstd?: boolean;
}

export interface TimerPage {
  rows: Timer[];
  nextAfter?: string | null;
}

export interface ScheduleConfig {
  queue: string;
  partition?: string;
  cron: string;
  timezone?: string;
  payload: unknown;
  paused?: boolean;
}

export interface Schedule {
  name: string;
  queue: string;
  partition: string;
  cron: string;
  timezone: string;
  paused: boolean;
  nextTimes: string[];
  lastResult: { tick: string; status: 'pushed' | 'retrying' | 'skipped'; code?: string; error?: string } | null;
  data?: unknown;
}

export interface SchedulePage {
  schedules: Schedule[];
  nextAfter: string | null;
}

export interface ScheduleDeleted {
  deleted: boolean;
}

export interface ScheduleRun {
  transactionId: string;
}

export interface JobPage {
  consumerGroup: string;
  /** Null after the first page. */
  counts: { waiting: number; running: number; retrying: number; dead: number; delayed?: number };
  waitingFor?: {
    reason: 'rateLimit' | 'maxLeases' | 'hold';
    limit: string;
    partitions: number;
    until: string | null;
  }[];
  jobs: {
    transactionId: string;
    partition: string;
    offset: number;
    attempts: number;
    lastError: string | null;
    suspect?: boolean;
    retryAt: string | null;
    deliverAt?: string;
    timerKey?: string;
    deadLetterId: string | null;
    headers?: Record<string, string>;
    data: unknown;
  }[];
  nextCursor: string | null;
}

export interface JobRef {
  consumerGroup?: string;
  partition?: string;
  offset?: number;
  transactionId?: string;
  timerKey?: string;
}

export interface JobRetried {
  retried: boolean;
}

export interface JobCancelled {
  previousState: 'delayed' | 'waiting' | 'running' | 'retrying' | 'cancelled';
}

export interface RetryAllRequest {
  consumerGroup?: string;
  partition?: string;
  cursor?: string;
}

export interface JobsRetried {
  retried: number;
  nextCursor: string | null;
}

export interface DeadLetterList {
  messages: {
    id: string;
    transactionId: string | null;
    partition: string;
    consumerGroup: string;
    errorMessage: string;
    retryCount: number;
    headers?: Record<string, string>;
    data: unknown;
    failedAt: string;
  }[];
  nextCursor: string | null;
}

export interface DeadLettersPurged {
  deleted: number;
  more?: boolean;
}

export interface RedriveRequest {
  queue: string;
  consumerGroup?: string;
  limit?: number;
  rate?: number;
  filter: { partition?: string; error?: string };
}

export interface RedriveState {
  id: string;
  state: 'running' | 'done' | 'cancelled' | 'failed';
  progress: Record<string, unknown>;
}

/** A queue's settings, under the names and in the units of the HTTP API. */
export interface QueueOptions {
  /** Retries before a message becomes a dead letter. */
  retryLimit: number;
  /** Expired leases after which a message becomes a dead letter; 0 for no limit. It ends crash loops. */
  maxDeliveries: number;
  /** The delay after a first failure, doubled for each further one. A consumer's own `backoff` replaces it. */
  retryBackoffMs: number;
  retryBackoffMaxMs: number;
  /** Seconds that a lease lasts if the pop does not choose. This SDK always chooses. */
  leaseTime: number;
  /** How long a transaction id is remembered; 0 turns deduplication off. */
  dedupWindowSeconds: number;
  /** Seconds before a message can be delivered. */
  delayedProcessing: number;
  /** Seconds to collect a partition's messages before delivering them. */
  windowBuffer: number;
  /** Milliseconds that a waiting pop holds out for a fuller batch. */
  minPopWaitTime: number;
  retentionEnabled: boolean;
  /** The age at which messages are deleted, read or not; 0 for never. */
  retentionSeconds: number;
  /** The age at which messages are deleted once every group has completed them; 0 for never. */
  completedRetentionSeconds: number;
  maxWaitTimeSeconds: number;
  /** With this and `dlqAfterMaxRetries` off, a message that runs out of retries is dropped. */
  deadLetterQueue: boolean;
  dlqAfterMaxRetries: boolean;
  encryptionEnabled: boolean;
  namespace: string;
  task: string;
  /** Messages of one partition are handled in parallel, and a retry delays no other. It cannot be turned off again. */
  unordered: boolean;
  /** With `unordered`, the most messages per pop; 1 unless set. */
  maxBatch: number;
  /** With `unordered`, the most leases per partition and group; 0 for no limit. */
  maxLeases: number;
  /** With `unordered`, the most deliveries per partition and group, such as `10/s` or `100/15m`; empty for no limit. */
  rateLimit: string;
}

export interface ConfigureAnswer {
  options: QueueOptions;
}

export interface Depth {
  ready: number;
  runnable: number;
}

export interface QueueDetail {
  options: QueueOptions;
}
