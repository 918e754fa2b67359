import { now } from './clock.js';
import { ALONE_AFTER_REFUSAL_MS, Coalescer } from './coalescer.js';
import { QueengateError, UnavailableError } from './errors.js';
import type { PushResult } from './item.js';
import { type EncodedItem, requireStored, sendItems, store } from './push.js';
import { RateLimitRetry, Retry } from './retry.js';
import { writeTogether } from './shared-writes.js';
import { onAbort, sleep } from './time.js';
import type { Span } from './tracing/span.js';
import type { Transport } from './transport.js';
import type { OrderedCall } from './write-order.js';

/** Half the smallest burst of a built-in plan. */
const MAX_SHARED_ITEMS = 50;
const MAX_SHARED_LENGTH = 8192;

/** The result of a shared request for an item that it is not known to have stored. */
interface Unstored {
  status: 'unstored';
  /** The item may have been stored. */
  unsure: boolean;
  /** The wait that the server has asked for. */
  pauseMs?: number;
  /** Ends the call, because the server has failed and no retry is allowed. */
  error?: QueengateError;
}

interface PushCall {
  item: EncodedItem;
  signal: AbortSignal | undefined;
  span: Span | undefined;
  resolve(result: PushResult | Unstored | Promise<PushResult>): void;
}

/**
 * Sends a client's concurrent single pushes to a queue in one request, which is repeated only after a 429. An item that
 * it does not store is sent alone with the same id, so every caller gets its own retries and its own error.
 */
export class SharedPushes {
  /** The queues that have pushes under way, with the transaction ids of those. */
  readonly #queues = new Map<string, { calls: Coalescer<PushCall>; ids: Set<string> }>();
  #aloneUntil = 0;

  constructor(private readonly transport: Transport) {}

  push(queue: string, item: EncodedItem, signal: AbortSignal | undefined, span?: Span): Promise<PushResult> {
    const send = () => this.#push(queue, item, signal, span);
    if (!item.resource) return send();
    const { transport } = this;
    const fail = (error: unknown): never => {
      if (error instanceof QueengateError) error.transactionIds = [item.transactionId];
      throw error;
    };
    if (item.delayed || item.unique) {
      // The server refuses different values of dedupUntil for one id in a request.
      const kind = `${item.delayed ? 'delayed' : 'unique'} ${item.dedupUntil}`;
      const call = { resource: item.resource, kind, size: item.json.length, signal };
      return writeTogether(transport, call, item, (items, signal) =>
        store(transport, items, { signal, isolate: true }),
      ).then((result) => requireStored([result])[0] as PushResult, fail);
    }
    // On a queue without deduplication each of these pushes is stored, but only if it has a commit of its own. After a
    // duplicate the waiting ones store nothing, so they may overlap.
    const sendAndRelease = async (call: OrderedCall) => {
      const result = await send();
      if (result.status === 'duplicate') transport.order.startFollowers(call);
      return result;
    };
    return transport.inOrder({ writes: [item.resource], kind: 'push', signal }, sendAndRelease, fail);
  }

  async #push(queue: string, item: EncodedItem, signal: AbortSignal | undefined, span?: Span): Promise<PushResult> {
    let state = this.#queues.get(queue);
    // The server stores an id once per request, even if the queue does not deduplicate.
    if (!this.#mayShare(item) || signal?.aborted || state?.ids.has(item.transactionId)) {
      return this.#sendAlone(item, signal, false);
    }
    if (!state) {
      state = { calls: new Coalescer(MAX_SHARED_ITEMS, (calls) => this.#send(calls)), ids: new Set() };
      this.#queues.set(queue, state);
    }
    const { calls, ids } = state;
    let unsubscribe: (() => void) | undefined;
    ids.add(item.transactionId);
    try {
      const result = await new Promise<PushResult | Unstored>((resolve) => {
        const call = { item, signal, span, resolve };
        calls.add(call);
        unsubscribe = signal && onAbort(signal, () => resolve({ status: 'unstored', unsure: !calls.remove(call) }));
      });
      if (result.status !== 'unstored') return result;
      if (result.error) requireStored([{ status: 'failed', transactionId: item.transactionId, error: result.error }]);
      if (result.pauseMs) await sleep(result.pauseMs, signal);
      return await this.#sendAlone(item, signal, result.unsure);
    } finally {
      unsubscribe?.();
      ids.delete(item.transactionId);
      if (ids.size === 0) this.#queues.delete(queue);
    }
  }

  #mayShare({ json, delayed, unique }: EncodedItem): boolean {
    return (
      !delayed &&
      !unique &&
      json.length <= MAX_SHARED_LENGTH &&
      this.transport.sameForAllCallers &&
      now() >= this.#aloneUntil
    );
  }

  async #sendAlone(item: EncodedItem, signal: AbortSignal | undefined, unsure: boolean): Promise<PushResult> {
    const [result] = requireStored(await store(this.transport, [item], { signal, unsure }));
    return result as PushResult;
  }

  async #send(calls: PushCall[]): Promise<void> {
    const [first, second] = calls;
    if (first && !second) {
      const send = () => this.#sendAlone(first.item, first.signal, false);
      const result = first.span?.within(send) ?? send();
      first.resolve(result);
      await result.catch(() => undefined);
      return;
    }
    const abandoned = calls.every((call) => call.signal) ? new AbortController() : undefined;
    let callers = calls.length;
    const subscriptions =
      abandoned && calls.map(({ signal }) => onAbort(signal, () => --callers === 0 && abandoned.abort()));
    try {
      const items = calls.map((call) => call.item);
      const send = () => sendItems(this.transport, items, new RateLimitRetry(), { signal: abandoned?.signal });
      const results = await (this.transport.tracer()?.detached(send) ?? send());
      results.forEach((result, i) =>
        calls[i]?.resolve(result.status === 'failed' ? this.#unstored(result.error) : result),
      );
    } catch (error) {
      if (error instanceof QueengateError && error.status === 413) {
        this.#aloneUntil = now() + ALONE_AFTER_REFUSAL_MS;
      }
      for (const call of calls) call.resolve(this.#unstored(error));
    } finally {
      subscriptions?.forEach((unsubscribe) => unsubscribe());
    }
  }

  #unstored(error: unknown): Unstored {
    if (!(error instanceof QueengateError)) return { status: 'unstored', unsure: true };
    const pauseMs = new Retry(this.transport.retryMs).next(error, true);
    const unsure = error.outcome === 'unknown';
    if (pauseMs === undefined && error instanceof UnavailableError) {
      // A copy, because each caller's error names its own id.
      return { status: 'unstored', unsure, error: new UnavailableError(error.message, error) };
    }
    return { status: 'unstored', unsure, pauseMs: error.retryAfterMs && pauseMs };
  }
}
