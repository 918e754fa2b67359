export { Queengate } from './client.js';
export {
  AuthenticationError,
  InvalidRequestError,
  Later,
  LeaseLostError,
  PermissionError,
  PushError,
  QueengateError,
  RateLimitError,
  Reject,
  TransactionError,
  UnavailableError,
} from './errors.js';

export type { Batcher, BatcherOptions, PendingItem } from './batcher.js';
export type { Codec, PayloadOptions } from './codec.js';
export type { ConsumeOptions } from './consumer/context.js';
export type { Handler } from './consumer/handler.js';
export type { DeadLetter, DeadLetterFilter, DeadLetters, Redrive, RedriveOptions } from './dead-letters.js';
export type { Limit, PushFailure } from './errors.js';
export type { Item, ItemOptions, PushOptions, PushResult } from './item.js';
export type { Job, JobFilter, JobRef, Jobs, JobState, JobWait } from './jobs.js';
export type { IncrOptions, KV, KVEntry, KVWrite, PutOptions } from './kv.js';
export type { Lock, LockOptions } from './lock.js';
export type { DelayOptions, Message, PoppedMessage } from './message.js';
export type { PopOptions, Subscription } from './pop.js';
export type { Queue } from './queue.js';
export type { QueueChanges, QueueSettings } from './settings.js';
export type { Schedule, ScheduleConfig, Schedules } from './schedules.js';
export type { Timer, TimerOptions, Timers } from './timers.js';
export type { BuildTransaction, Transaction, TransactionResult } from './transaction.js';
export type { CallOptions, ClientOptions, Logger } from './transport.js';
