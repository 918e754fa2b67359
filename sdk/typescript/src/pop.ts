import { type PayloadOptions, payloadTexts } from './codec.js';
import { integer, invalidArgument, UnavailableError } from './errors.js';
import { Lease } from './lease.js';
import type { Delivery } from './message.js';
import type { Batch } from './next.js';
import type { Retry } from './retry.js';
import { seconds } from './time.js';
import { type CallOptions, invalidResponse, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';

export type Subscription =
  | {
      /** Every group receives every message. */
      group: string;
      /** Where the group starts. Only its first pop counts; changing this later has no effect. */
      from: 'all' | 'new' | Date;
    }
  /** Consumers without a group share one cursor, which starts at the oldest message. */
  | { group?: undefined; from?: 'all' };

export type ReadOptions = Subscription &
  CallOptions & {
    /** Reads only this partition. */
    partition?: string;
    /** Messages per pop, all of one partition. Default: 100. */
    batch?: number;
    /** How long others must wait for the partition if this process dies. Default: 30,000. */
    leaseMs?: number;
  };

export type PopOptions = ReadOptions & {
  /** How long to wait for a message, up to 90,000. Default: 0. */
  waitMs?: number;
};

export const READ_OPTIONS = ['group', 'from', 'partition', 'batch', 'leaseMs', 'signal'] as const;

export const DEFAULT_BATCH = 100;
export const DEFAULT_LEASE_MS = 30_000;

function start({ group, from }: { group?: string; from?: unknown }): Record<string, string> {
  if (group === undefined) {
    if (from !== undefined && from !== 'all') throw invalidArgument('from needs a group');
    return {};
  }
  if (!group) throw invalidArgument('group must not be empty');
  if (from === 'all' || from === 'new') return { consumerGroup: group, subscriptionMode: from };
  if (from instanceof Date && !isNaN(from.getTime())) {
    return { consumerGroup: group, subscriptionFrom: from.toISOString() };
  }
  throw invalidArgument(`group ${JSON.stringify(group)} must state its start: set from to "all", "new" or a Date`);
}

/** Returns the query of a pop, without its wait. */
export function popQuery(options: ReadOptions): Record<string, string | number> {
  return {
    ...start(options),
    batch: integer('batch', options.batch ?? DEFAULT_BATCH, 1, 10_000),
    leaseSeconds: seconds('leaseMs', options.leaseMs ?? DEFAULT_LEASE_MS),
  };
}

export function toDeliveries<T>(transport: Transport, payload: PayloadOptions<T>, batch: Batch): Delivery<T>[] {
  const { messages, text, receivedAt } = batch;
  const lease = new Lease(transport, messages, receivedAt);
  // The results of an ack may precede the messages.
  const texts = payload.codec ? payloadTexts(text).slice(-messages.length) : [];
  return messages.map((_, index) => ({ lease, index, payload, json: texts[index] }));
}

export async function pop<T>(
  transport: Transport,
  queue: string,
  payload: PayloadOptions<T>,
  options: PopOptions,
  retry?: Retry,
): Promise<Delivery<T>[]> {
  const waitMs = integer('waitMs', options.waitMs ?? 0, 0, 90_000);
  const partition = options.partition === undefined ? '' : `/partition/${segment(options.partition)}`;
  const { body, text, headers, status, requestId } = await transport.send<wire.PopAnswer | undefined>({
    method: 'GET',
    path: `/pop/queue/${segment(queue)}${partition}`,
    query: { ...popQuery(options), wait: waitMs > 0, timeout: waitMs || undefined },
    timeoutMs: waitMs + transport.timeoutMs,
    signal: options.signal,
    retry,
    check: (reply) => (!reply.body || Array.isArray(reply.body.messages) ? undefined : invalidResponse(reply)),
  });
  if (headers.has('x-queen-degraded')) {
    throw new UnavailableError('the service cannot deliver messages now', { code: 'degraded', status, requestId });
  }
  if (!body) return [];
  return toDeliveries(transport, payload, { messages: body.messages, text, receivedAt: performance.now() });
}
