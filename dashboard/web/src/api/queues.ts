// The parts of the /api/v1 responses that the dashboard reads.
import { showName } from '../lib/names';

/** The group of consumers that name no group. */
export const defaultGroup = '__QUEUE_MODE__';
export const groupName = (name: string) => (name === defaultGroup ? '(default group)' : name);
export const groupLabel = (name: string) => showName(groupName(name));

export interface Counts {
  total: number;
  pending: number;
  processing: number;
  completed: number;
  deadLetter: number;
}

export interface Totals {
  queues: number;
  partitions: number;
  messages: Counts;
  lag: { time: { max: number } };
}

export interface QueueSummary {
  name: string;
  namespace: string;
  task: string;
  partitions: number;
  retainedBytes: number;
  messages: Omit<Counts, 'completed'> & { delayed?: number };
  createdAt: string;
}

export type QueueOptions = Record<string, string | number | boolean | null>;

export interface Partition {
  id: string;
  name: string;
  stats: Counts;
  newestMessage: string | null;
}

/** How many partitions a page asks for. */
export const listedPartitions = 50_000;

export interface QueueDetail {
  id: string;
  version: number;
  name: string;
  createdAt: string;
  options: QueueOptions;
  partitions: Partition[];
  partitionCount: number;
  totals: Counts;
  retainedBytes: number;
}

export interface Payload {
  /** JSON text, exactly as stored. */
  data?: string;
  /** JSON text; absent without headers. */
  headers?: string;
  /** The key, timestamp and encoding of a message from a Kafka producer. */
  kafka?: object;
  payloadWithheld?: boolean;
  payloadAvailable?: boolean;
  /** Why it cannot be decrypted. */
  payloadError?: string;
  /** The start of the JSON text, in a list that was asked for previews. */
  payloadPreview?: string;
  payloadBytes?: number;
  /** The text around the match of a search. */
  excerpt?: string;
}

/** How a group has fared with a message that it has not completed. */
export interface Delivery {
  deliveries: number;
  failures: number;
  lastError: string | null;
  retryAt: string | null;
  suspect?: boolean;
  leaseExpiresAt: string | null;
  /** The group is paused on the queue. */
  paused?: boolean;
  /** The group has completed all earlier messages. */
  next: boolean;
}

export interface BlockedPartition extends Delivery {
  queue: string;
  partition: string;
  partitionId: string;
  consumerGroup: string;
  offset: number;
  lagMessages: number;
  lagSeconds: number;
}

/** A message as one consumer group sees it. Routes that take no group describe the one that has fared worst. */
export interface Job extends Payload {
  transactionId: string | null;
  queue: string;
  partition: string;
  partitionId: string;
  offset: number;
  createdAt: string;
  state: string;
  consumerGroup?: string | null;
  /** For a dead or replayed job, only the failures. */
  attempts: number;
  lastError: string | null;
  /** Null on a retrying job that is due. */
  retryAt?: string | null;
  /** Its leases expired repeatedly, so it waits for its turn. */
  suspect?: boolean;
  leaseExpiresAt?: string | null;
  deadLetterId: string | null;
  failedAt: string | null;
  /** Only a delayed job has these two. It has no offset yet. */
  deliverAt?: string;
  timerKey?: string;
  replay?: {
    /** Whose dead letter it was. That may be another group than the job's. */
    consumerGroup?: string;
    replayedAt: string;
    /** The latest copy. Null if it is gone, or outside the queue that was searched. */
    copy: { queue: string; partitionId: string; offset: number; state: string } | null;
  };
}

export interface SearchPage {
  matches: Job[];
  scanned: number;
  total: number;
  unreadable: number;
  payloadsSearched: boolean;
  nextCursor: string | null;
}

export interface Message extends Job {
  id: string;
  status: string;
  producerSub: string | null;
  retryCount: number;
  consumerGroups?: GroupJob[];
}

export interface GroupJob extends Delivery {
  name: string;
  state: string;
  /** The message is a replay for another group. */
  skipped?: boolean;
  /** Its id is null once it has been replayed. */
  deadLetter?: { id: string | null; error: string; failures: number; failedAt: string | null };
}

export interface MessagePage<T> {
  messages: T[];
  partial?: boolean;
  nextCursor: string | null;
}

export interface DeadLetter extends Omit<Job, 'state' | 'attempts' | 'lastError' | 'deadLetterId'> {
  id: string;
  errorMessage: string | null;
  retryCount: number;
}

export interface ErrorSignature {
  signature: string;
  count: number;
}

export interface Redrive {
  id: string;
  queue: string;
  state: string;
  createdAt: string;
  errorMessage?: string | null;
  progress: { matched: number; moved: number; duplicate: number; failed: number; gone: number };
}

export interface Group {
  name: string;
  queue: string;
  members: number;
  partitions: number;
  lagMessages: number;
  lagSeconds: number;
  state: string;
  lastPollAt?: string | null;
  lastAckAt?: string | null;
  stopped?: boolean;
  pausedAt?: string | null;
  blockedPartitions?: number;
  retrying?: number;
  /** An unfinished job has failed, or its lease has expired. */
  failing?: boolean;
  lastError?: string | null;
  /** Present while the group has Kafka members. */
  kafka?: { state: string; members: number };
}

export interface Cursor {
  partition: string;
  totalConsumed: number;
  offsetLag: number;
  timeLagSeconds: number;
  leaseActive: boolean;
  leases?: number;
  retryAt?: string | null;
}

export interface TraceName {
  trace_name: string;
  trace_count: number;
  message_count: number;
  last_seen: string;
}

export interface TraceEvent {
  id: string;
  event_type: string;
  data: string;
  data_withheld?: boolean;
  consumer_group: string;
  created_at: string;
  transaction_id?: string;
  partition_id?: string;
}
