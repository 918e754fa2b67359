import { encode, encodePayload, type PayloadOptions, toBase64 } from './codec.js';
import { invalidArgument, PushError, type PushFailure, QueengateError, UnavailableError } from './errors.js';
import { newTransactionId } from './id.js';
import type { ItemOptions, PushOptions, PushResult } from './item.js';
import { Retry } from './retry.js';
import { sleep } from './time.js';
import { type Call, type SendOptions, invalidResponse, type Transport } from './transport.js';
import type * as wire from './wire.js';
import { jobResource } from './write-order.js';

/** The most timer operations that one request may have. */
const MAX_DELAYED_ITEMS = 256;

/** An item or a timer operation. */
export interface Encoded {
  json: string;
  /** Encodes it without the added trace headers, if it has any. */
  untraced?: () => string;
  /** Its job id or timer key. A generated id is left out, because no other call can write it. */
  resource?: string;
}

/** Encodes a message with the headers of `traced`, which are the application's `own` plus those of the trace. */
function encodeMessage(
  own: ItemOptions,
  traced: ItemOptions | undefined,
  toJSON: (headers: ItemOptions['headers']) => string,
): Encoded {
  if (!traced) return { json: toJSON(own.headers) };
  const headers = own.headers && { ...own.headers }; // the caller may reuse its object
  return { json: toJSON(traced.headers), untraced: () => toJSON(headers) };
}

/** Encodes a timer or a delayed push, whose `payload` is JSON text. */
export function encodeTimerOperation(
  timer: wire.TimerOperation,
  payload: string,
  own: ItemOptions,
  traced: ItemOptions | undefined,
): Encoded {
  const base64 = toBase64(payload); // needs no escapes, so it is not encoded again
  return encodeMessage(
    own,
    traced,
    (headers) => `${encode({ ...timer, headers }).slice(0, -1)},"payload":"${base64}"}`,
  );
}

/** An item whose id and bytes are fixed, so that every attempt sends the same. */
export interface EncodedItem extends Encoded {
  transactionId: string;
  /** It is the timer operation `push`, which the server deduplicates by the id. */
  delayed?: boolean;
  /** It has `dedupUntil` and no delay. */
  unique?: boolean;
  dedupUntil?: PushOptions['dedupUntil'];
}

/** Returns when a timer or a delayed job is due, or undefined if the options do not say. */
export function dueTime({ delayMs, at }: PushOptions): { delayMs: number } | { runAt: string } | undefined {
  if (at === undefined) {
    if (delayMs === undefined) return undefined;
    if (!Number.isFinite(delayMs)) throw invalidArgument('delayMs must be a finite number');
    return { delayMs: Math.max(0, delayMs) };
  }
  if (delayMs !== undefined) throw invalidArgument('give delayMs or at, not both');
  // Plain JavaScript may pass anything, and instanceof fails for a Date of another realm.
  if (!Number.isFinite((at as Partial<Date> | null)?.getTime?.())) throw invalidArgument('at must be a valid Date');
  return { runAt: at.toISOString() };
}

/** Encodes a further member of an item. That is faster than encoding an object with all of them. */
function member<K extends keyof wire.PushItem>(name: K, value: wire.PushItem[K] | undefined): string {
  return value === undefined ? '' : `,"${name}":${encode(value)}`;
}

export function encodeItem<T>(
  queue: string,
  data: T,
  options: PushOptions,
  format?: PayloadOptions<T>,
  traced?: ItemOptions,
): EncodedItem {
  const { partition, dedupUntil } = options;
  const replace = options.replace || undefined;
  const unique = dedupUntil !== undefined;
  if (unique && !['started', 'finished'].includes(dedupUntil))
    throw invalidArgument("dedupUntil must be 'started' or 'finished'");
  if ((unique || replace) && !options.transactionId)
    throw invalidArgument('dedupUntil and replace need a transactionId');
  // The server would give an empty id a new value on every attempt.
  const transactionId = options.transactionId || newTransactionId();
  const resource = options.transactionId ? jobResource(queue, partition, transactionId) : undefined;
  const payload = encodePayload(data, format);
  const due = dueTime(options);
  if (due) {
    const timer = { op: 'push', queue, partition, txn: transactionId, ...due, dedupUntil, replace } as const;
    const encoded = encodeTimerOperation(timer, payload, options, traced);
    return { transactionId, resource, delayed: true, dedupUntil, ...encoded };
  }
  if (replace) throw invalidArgument('replace needs delayMs or at');
  const { json, untraced } = encodeMessage(options, traced, (headers) => {
    const address = `"queue":${encode(queue)}${member('partition', partition)}${member('transactionId', transactionId)}`;
    return `{${address}${member('headers', headers)}${member('dedupUntil', dedupUntil)},"payload":${payload}}`;
  });
  return { transactionId, resource, json, untraced, unique, dedupUntil };
}

export interface StoreOptions extends SendOptions {
  /** Also split a batch that is refused as invalid, to find the items at fault. */
  isolate?: boolean;
  /** An earlier request may have stored the items. */
  unsure?: boolean;
  /** Receives the largest number of items that later pushes should have. */
  onLimit?: (items: number) => void;
}

/** Returns the body of a request that lists the items as `member`. */
function requestBody(member: string, items: EncodedItem[]): Pick<Call<unknown>, 'body' | 'untraced'> {
  const untraced = items.length === 1 ? items[0]?.untraced : undefined; // a batch is split first
  return {
    body: `{"${member}":[${items.map((item) => item.json).join(',')}]}`,
    untraced: untraced && (() => `{"${member}":[${untraced()}]}`),
  };
}

/** Delayed items are stored all or none. */
async function sendDelayed(
  transport: Transport,
  items: EncodedItem[],
  retry: Retry,
  { signal, held, callerLeft }: SendOptions,
): Promise<PushResult[]> {
  const { body } = await transport.send<{ results?: Partial<wire.TimerResult>[] } | undefined>({
    method: 'POST',
    path: '/timers',
    ...requestBody('operations', items),
    repeatable: true,
    retry,
    signal,
    held,
    callerLeft,
    check: (reply) => (reply.body?.results?.length === items.length ? undefined : invalidResponse(reply)),
  });
  return items.map(({ transactionId }, i) => {
    const { status, messageId = null } = body?.results?.[i] ?? {};
    return { status: status === 'duplicate' ? status : 'queued', transactionId, messageId, offset: null };
  });
}

/**
 * Sends items in one request and returns a result for each. Either all are delayed or none is. Some may have failed
 * although the request succeeded.
 */
export function sendItems(
  transport: Transport,
  items: EncodedItem[],
  retry: Retry,
  options: StoreOptions,
): Promise<(PushResult | PushFailure)[]> {
  return (items[0]?.delayed ? sendDelayed : sendImmediate)(transport, items, retry, options);
}

async function sendImmediate(
  transport: Transport,
  items: EncodedItem[],
  retry: Retry,
  { signal, held, callerLeft, onLimit }: StoreOptions,
): Promise<(PushResult | PushFailure)[]> {
  const { body, status, requestId, headers } = await transport.send<wire.PushResult[] | undefined>({
    method: 'POST',
    path: '/push',
    query: transport.pushQuery,
    ...requestBody('items', items),
    repeatable: true,
    retry,
    signal,
    held,
    callerLeft,
    check: (reply) => (reply.body?.length === items.length ? undefined : invalidResponse(reply)),
  });
  // A batch of more than half the burst waits for a nearly full bucket, which overflows and wastes part of the rate.
  const burst = /"(?:key_)?msgs";q=(\d+)/.exec(headers.get('ratelimit-policy') ?? '')?.[1];
  if (burst) onLimit?.(Math.ceil(Number(burst) / 2));
  return items.map(({ transactionId }, i) => {
    const result = body?.[i] as wire.PushResult;
    if (result.status !== 'failed') {
      const messageId = result.status === 'buffered' ? null : result.message_id;
      return { status: result.status, transactionId, messageId, offset: result.offset ?? null };
    }
    retry.unsure ||= result.outcome !== 'none';
    const outcome = retry.unsure ? 'unknown' : 'none';
    const details = { code: result.code ?? 'push_failed', status, requestId, outcome } as const;
    const error = new UnavailableError(result.error ?? 'the item was not stored', details);
    return { status: 'failed', transactionId, error };
  });
}

/** Groups items into requests. Delayed ones go last, so that the server compares their ids with those of the others. */
function toRequests(items: EncodedItem[]): EncodedItem[][] {
  const immediate = items.filter((item) => !item.delayed);
  const delayed = items.filter((item) => item.delayed);
  const requests = immediate.length > 0 ? [immediate] : [];
  while (delayed.length > 0) requests.push(delayed.splice(0, MAX_DELAYED_ITEMS));
  return requests;
}

/** Whether a single item can have caused the refusal of a request. */
export function causedByItem({ status, code, limit }: QueengateError): boolean {
  return status === 400 || status === 413 || code === 'timer_horizon_exceeded' || limit?.name === 'partitions';
}

/** Whether the storage limit has refused a request, but may have room for a part of it. */
function exceedsFreeStorage({ code, limit }: QueengateError): boolean {
  return code === 'storage_quota_exceeded' && limit !== undefined && limit.used < limit.limit;
}

/** Pushes items and returns a result for each. It splits batches that are too large and retries failed items. */
export async function store(
  transport: Transport,
  items: EncodedItem[],
  { signal, held, callerLeft, isolate, unsure = false, onLimit }: StoreOptions,
): Promise<(PushResult | PushFailure)[]> {
  const results = new Map<EncodedItem, PushResult | PushFailure>();
  const fail = (failed: EncodedItem[], error: QueengateError) => {
    for (const item of failed) results.set(item, { status: 'failed', transactionId: item.transactionId, error });
  };

  const batches = toRequests(items).map((batch) => ({ batch, unsure }));
  const split = (batch: EncodedItem[], unsure: boolean) => {
    const half = Math.ceil(batch.length / 2);
    batches.unshift({ batch: batch.slice(0, half), unsure }, { batch: batch.slice(half), unsure });
    return half;
  };
  let maxItems = Infinity;
  for (let next; (next = batches.shift());) {
    let { batch } = next;
    if (batch.length > maxItems) {
      split(batch, next.unsure);
      continue;
    }
    const retry = new Retry(transport.retryMs, next.unsure);
    try {
      for (;;) {
        const sent = await sendItems(transport, batch, retry, { signal, held, callerLeft, onLimit });
        sent.forEach((result, i) => results.set(batch[i] as EncodedItem, result));
        const error = sent.findLast((result) => result.status === 'failed')?.error;
        if (!error) break;
        const pause = retry.next(error, true);
        if (pause === undefined) {
          // Later items must not overtake the failed ones.
          for (const rest of batches.splice(0)) fail(rest.batch, error);
          break;
        }
        batch = batch.filter((_, i) => sent[i]?.status === 'failed');
        await sleep(pause, signal);
      }
    } catch (error) {
      if (!(error instanceof QueengateError)) throw error;
      const splittable = error.status === 413 || (isolate && causedByItem(error));
      if ((splittable || exceedsFreeStorage(error)) && batch.length > 1) {
        const half = split(batch, retry.unsure);
        if (['msgs', 'key_msgs', 'batch'].includes(error.limit?.name ?? '')) {
          maxItems = half;
          onLimit?.(half);
        }
        continue;
      }
      fail(batch, error);
      if (!splittable) for (const rest of batches.splice(0)) fail(rest.batch, error);
    }
  }
  return items.map((item) => results.get(item) as PushResult | PushFailure);
}

export function resourcesOf(operations: Encoded[]): string[] {
  return operations.map(({ resource }) => resource).filter((resource) => resource !== undefined);
}

/** Like `store`, after the client's earlier writes to the items' ids. */
export function storeInOrder(
  transport: Transport,
  items: EncodedItem[],
  options: StoreOptions,
): Promise<(PushResult | PushFailure)[]> {
  return transport.inOrder(
    { writes: resourcesOf(items), signal: options.signal },
    () => store(transport, items, options),
    (error) => items.map(({ transactionId }) => ({ status: 'failed', transactionId, error })),
  );
}

/** Returns the results of a call, or throws its error. */
export function requireStored(results: (PushResult | PushFailure)[]): PushResult[] {
  const errors = results.flatMap((result) => (result.status === 'failed' ? [result.error] : []));
  const [first] = errors;
  if (!first) return results as PushResult[];
  const wholeCall =
    errors.length === results.length && errors.every((error) => error === first) && first.status !== 201;
  if (!wholeCall) throw new PushError(`${errors.length} of ${results.length} items were not stored`, results);
  first.transactionIds = results.map((result) => result.transactionId);
  throw first;
}
