import { now } from './clock.js';
import { ALONE_AFTER_REFUSAL_MS, Coalescer } from './coalescer.js';
import { QueengateError, UnavailableError } from './errors.js';
import type { PushResult } from './item.js';
import { type EncodedItem, requireStored, sendItems, store } from './push.js';
import { RateLimitRetry, Retry } from './retry.js';
import { sendForWaiting } from './shared-request.js';
import { writeTogether } from './shared-writes.js';
import { onAbort, sleep } from './time.js';
import { type Caller, captureCaller, type HeldToken } from './token.js';
import type { Span } from './tracing/span.js';
import type { SendOptions, Transport } from './transport.js';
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

interface Failure {
  error: unknown;
}

interface PushCall {
  item: EncodedItem;
  signal: AbortSignal | undefined;
  span: Span | undefined;
  /** Undefined without a key function. */
  caller: Caller | undefined;
  resolve(result: PushResult | Unstored | Promise<PushResult>): void;
}

/** Delayed items have a route of their own, and an item with `dedupUntil` keeps its whole request from being buffered. */
type Kind = 'plain' | 'delayed' | 'unique';

function kindOf(item: EncodedItem): Kind {
  if (item.delayed) return 'delayed';
  return item.unique ? 'unique' : 'plain';
}

/** The pushes of one kind that are under way to one queue with one token. */
interface Target {
  kind: Kind;
  token: string | undefined;
  calls: Coalescer<PushCall>;
  ids: Set<string>;
  /** The most that `ids` has had. */
  callers: number;
}

/**
 * Sends a client's concurrent single pushes to a queue in one request, which is repeated only after a 429 or with a new
 * token. An item that it does not store is sent alone with the same id, so every caller gets its own retries and error.
 */
export class SharedPushes {
  /** The queues that have pushes under way. Each has a target for every kind and token, and so nearly always one. */
  readonly #queues = new Map<string, Target[]>();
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
      const kind = `${kindOf(item)} ${item.dedupUntil}`;
      const call = { resource: item.resource, kind, size: item.json.length, signal };
      // A call that has its turn to itself may share a request with other ids.
      const sendTurn = async (items: EncodedItem[], options: SendOptions) =>
        options.callerLeft ? store(transport, items, { ...options, isolate: true }) : [await send()];
      return writeTogether(transport, call, item, sendTurn).then(
        (result) => requireStored([result])[0] as PushResult,
        fail,
      );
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
    if (!this.#mayShare(item) || signal?.aborted) return this.#sendAlone(item, { signal }, false);
    let held = this.transport.tokens?.hold(signal);
    if (held instanceof Promise) held = await held;
    if (held?.failure || signal?.aborted) return this.#sendAlone(item, { signal, held }, false);
    const target = this.#target(queue, kindOf(item), held?.token);
    const { calls, ids } = target;
    // The server stores an id once per request, even if the queue does not deduplicate.
    if (ids.has(item.transactionId)) return this.#sendAlone(item, { signal, held }, false);
    let unsubscribe: (() => void) | undefined;
    ids.add(item.transactionId);
    target.callers = Math.max(target.callers, ids.size);
    // With two equal requests, the process prepares one while the server commits the other.
    if (target.callers > MAX_SHARED_ITEMS) calls.maxCalls = Math.min(Math.ceil(target.callers / 2), MAX_SHARED_ITEMS);
    try {
      const result = await new Promise<PushResult | Unstored>((resolve) => {
        const call = { item, signal, span, caller: held && captureCaller(), resolve };
        calls.add(call);
        unsubscribe = signal && onAbort(signal, () => resolve({ status: 'unstored', unsure: !calls.remove(call) }));
      });
      if (result.status !== 'unstored') return result;
      if (result.error) requireStored([{ status: 'failed', transactionId: item.transactionId, error: result.error }]);
      if (result.pauseMs) await sleep(result.pauseMs, signal);
      return await this.#sendAlone(item, { signal }, result.unsure);
    } finally {
      unsubscribe?.();
      ids.delete(item.transactionId);
      if (ids.size === 0) this.#removeTarget(queue, target);
    }
  }

  #target(queue: string, kind: Kind, token: string | undefined): Target {
    const targets = this.#queues.get(queue) ?? [];
    let target = targets.find((each) => each.kind === kind && each.token === token);
    if (!target) {
      const calls = new Coalescer<PushCall>(MAX_SHARED_ITEMS, (calls) => this.#send(calls, token));
      target = { kind, token, calls, ids: new Set(), callers: 0 };
      this.#queues.set(queue, [...targets, target]);
    }
    return target;
  }

  #removeTarget(queue: string, target: Target): void {
    const others = this.#queues.get(queue)?.filter((each) => each !== target) ?? [];
    if (others.length > 0) this.#queues.set(queue, others);
    else this.#queues.delete(queue);
  }

  #mayShare({ json }: EncodedItem): boolean {
    return json.length <= MAX_SHARED_LENGTH && this.transport.sameForAllCallers && now() >= this.#aloneUntil;
  }

  async #sendAlone(item: EncodedItem, options: SendOptions, unsure: boolean): Promise<PushResult> {
    const [result] = requireStored(await store(this.transport, [item], { ...options, unsure }));
    return result as PushResult;
  }

  async #send(calls: PushCall[], token: string | undefined): Promise<void> {
    const held: HeldToken | undefined = this.transport.tokens && {
      token,
      callers: calls.map((call) => call.caller as Caller),
    };
    const [first, second] = calls;
    if (first && !second) {
      const send = () => this.#sendAlone(first.item, { signal: first.signal, held }, false);
      const result = first.span?.within(send) ?? send();
      first.resolve(result);
      await result.catch(() => undefined);
      return;
    }
    const abandoned = calls.every((call) => call.signal) ? new AbortController() : undefined;
    let callers = calls.length;
    const cleanups: (() => void)[] = [];
    for (const { item, signal } of calls) {
      if (!signal) continue;
      const leave = () => {
        if (item.resource) cleanups.push(this.transport.order.block(item.resource));
        if (--callers === 0) abandoned?.abort();
      };
      cleanups.push(onAbort(signal, leave));
    }
    const retry = new RateLimitRetry();
    const send = () =>
      sendForWaiting(calls, (waiting, callerLeft) =>
        this.#sendTogether(waiting, retry, { signal: abandoned?.signal, held, callerLeft }),
      );
    const results = await (this.transport.tracer()?.detached(send) ?? send());
    for (const [call, result] of results) call.resolve('error' in result ? this.#unstored(result.error) : result);
    for (const cleanup of cleanups) cleanup();
  }

  async #sendTogether(calls: PushCall[], retry: Retry, options: SendOptions): Promise<(PushResult | Failure)[]> {
    const items = calls.map((call) => call.item);
    try {
      return await sendItems(this.transport, items, retry, options);
    } catch (error) {
      if (error instanceof QueengateError && error.status === 413) this.#aloneUntil = now() + ALONE_AFTER_REFUSAL_MS;
      return calls.map(() => ({ error }));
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
