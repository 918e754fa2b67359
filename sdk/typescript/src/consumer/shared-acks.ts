import { type AckReply, refusal, sendAcks, serverFault } from '../ack.js';
import { now } from '../clock.js';
import { ALONE_AFTER_REFUSAL_MS, Coalescer } from '../coalescer.js';
import { QueengateError } from '../errors.js';
import type { Lease } from '../lease.js';
import { popQuery } from '../pop.js';
import { RateLimitRetry } from '../retry.js';
import { onAbort, sleep } from '../time.js';
import type * as wire from '../wire.js';
import type { Context } from './context.js';
import type { Polls } from './polls.js';
import type { PrefetchBuffer } from './prefetch.js';

/** Bounds on the completions that fill a request. The server returns at most 128 leases for one pop. */
const [MIN_SHARED_LEASES, MAX_SHARED_LEASES] = [16, 128];
const MAX_UNSHARED_WORKERS = 4;
/** A batch with more messages is worth a request of its own. */
const MAX_SHARED_MESSAGES = 8;
/** How many small, lone completions ask for no lease after an empty pop, which is charged too. */
const ACKS_WITHOUT_POP = 15;
/** The time between the acks for which no worker waits. Fewer requests cost both sides less CPU time. */
const BACKGROUND_SPACING_MS = 10;

/** The lease that a completion has brought, or its release. */
export type NextLease = Lease | Promise<undefined> | undefined;

interface Completion {
  lease: Lease;
  acks: wire.AckRequest[];
  began: number;
  /** Undefined if the worker has gone on to a prefetched job, or has stopped waiting for an overdue response. */
  receive: ((next: NextLease) => void) | undefined;
  /** With a failure, the lease repeats its ack alone. */
  resolve: (failure: QueengateError | undefined) => void;
  reject: (error: unknown) => void;
}

/** With half of a consumer's leases in each request, the process handles one half while the server commits for the other. */
function completionsPerRequest(leases: number): number {
  return Math.min(Math.max(Math.ceil(leases / 2), MIN_SHARED_LEASES), MAX_SHARED_LEASES);
}

/** Completes the batches of a consumer's workers in shared requests, which also fetch their next leases. */
export class SharedAcks {
  readonly #calls: Coalescer<Completion>;
  readonly #background: Coalescer<Completion>;
  #popsToSkip = 0;
  #aloneUntil = 0;

  constructor(
    private readonly context: Context,
    private readonly polls: Polls,
    private readonly buffer: PrefetchBuffer,
  ) {
    this.#calls = new Coalescer(completionsPerRequest(context.concurrency), (calls) => this.#send(calls));
    this.#background = new Coalescer(MAX_SHARED_LEASES, (calls) => this.#send(calls), BACKGROUND_SPACING_MS);
  }

  /** Acknowledges a lease whose messages are all completed. `receive` may get the next lease even if the ack fails. */
  complete(lease: Lease, receive: Completion['receive']): Promise<void> {
    return lease.completeWith(
      (acks) => new Promise((resolve, reject) => this.#add({ lease, acks, began: now(), receive, resolve, reject })),
      this.context.shutdown.abandoningAcks,
    );
  }

  #add(call: Completion): void {
    // A few workers would lose more by waiting for each other than they save.
    const shares = (this.context.concurrency > MAX_UNSHARED_WORKERS || !call.receive) && this.polls.severalLeases;
    const calls = call.receive ? this.#calls : this.#background;
    if (shares && call.acks.length <= MAX_SHARED_MESSAGES && now() >= this.#aloneUntil) calls.add(call);
    else void this.#send([call]);
  }

  /** Sends one ack, whose pop serves the free workers first and then the buffer. */
  async #send(calls: Completion[]): Promise<void> {
    const { transport, queue, options, concurrency, shutdown, attemptMs, onRetry, lostPops } = this.context;
    const acks = calls.flatMap((call) => call.acks);
    const free = calls.filter((call) => call.receive);
    const mayPop =
      !shutdown.hasBegun() && (calls.length > 1 || acks.length > MAX_SHARED_MESSAGES || this.#popsToSkip-- <= 0);
    const prefetch = mayPop ? this.buffer.ask(MAX_SHARED_LEASES - free.length) : undefined;
    const pops = mayPop && (free.length > 0 || prefetch !== undefined);
    let leases: Lease[] = [];
    let offered = false;
    let overdue = false;
    const onOverdue = () => {
      onRetry(new Error(`no response to an ack within ${attemptMs} ms`));
      if (!overdue) for (const call of calls) void this.#repeatOverdue(call);
      overdue = true;
    };
    try {
      const pop = pops
        ? { queue, partition: options.partition, ...popQuery(options), leases: free.length, prefetch: prefetch?.jobs }
        : undefined;
      const call = { signal: shutdown.abandoningAcks, retry: new RateLimitRetry(onRetry), timeoutMs: attemptMs };
      const reply = await sendAcks(transport, acks, { ...call, ...(pop && { onOverdue, onLost: lostPops.add }) }, pop);
      reply.unsure ||= overdue;
      leases = reply.popped ? this.polls.receive(reply.popped, reply.sentAt) : [];
      offered = reply.popped?.prefetch === true;
      // A refused prefetch says nothing about the queue.
      if (reply.popped) this.#popsToSkip = leases.length === 0 && free.length > 0 ? ACKS_WITHOUT_POP : 0;
      this.#distribute(calls, reply, new Map(free.map((call, i) => [call, leases[i]])));
    } catch (error) {
      if (error instanceof QueengateError) {
        if (error.status === 413 && calls.length > 1) this.#aloneUntil = now() + ALONE_AFTER_REFUSAL_MS;
        for (const call of calls) call.resolve(error);
      } else for (const call of calls) call.reject(error);
    }
    if (pops) this.buffer.estimate.noteResponse(offered, now() - (calls[0] as Completion).began);
    if (prefetch) this.buffer.receive(prefetch, leases.slice(free.length));
    this.#calls.maxCalls = completionsPerRequest(concurrency + this.buffer.estimate.wanted());
    this.#background.maxCalls = this.#calls.maxCalls;
  }

  /** Repeats an ack whose connection may be silent. If the first response still comes, its lease is used or released. */
  async #repeatOverdue(call: Completion): Promise<void> {
    const { leaseMs, shutdown } = this.context;
    const { resolve, reject } = call;
    const [repeating, waiting] = [new AbortController(), new AbortController()];
    const stop = () => [repeating, waiting].forEach((each) => each.abort());
    const unsubscribe = onAbort(shutdown.abandoningAcks, stop);
    call.resolve = (failure) => {
      waiting.abort();
      if (failure) return;
      resolve(undefined);
      repeating.abort();
    };
    call.reject = (error) => {
      reject(error);
      stop();
    };
    try {
      await call.lease.repeatCompletion(repeating.signal);
      resolve(undefined); // the first request had not arrived, so its response is not worth a wait
    } catch (error) {
      await sleep(leaseMs, waiting.signal);
      reject(error);
    }
    call.receive = undefined;
    unsubscribe();
  }

  /** Gives each worker its own result and its next lease. */
  #distribute(calls: Completion[], reply: AckReply, leases: Map<Completion, Lease | undefined>): void {
    let end = 0;
    calls.forEach((call) => {
      const lease = leases.get(call);
      const results = reply.body.slice(end, (end += call.acks.length));
      const failed = results.find((result) => !result.success);
      const fault = failed && serverFault(results, reply);
      // Repeating the ack may take long, so other workers get the next lease.
      const next = (fault || !call.receive) && lease ? this.#release(lease) : lease;
      call.receive?.(next);
      if (failed && !fault) call.reject(refusal(failed, reply));
      else call.resolve(fault);
    });
  }

  async #release(lease: Lease): Promise<undefined> {
    const { transport, queue, shutdown } = this.context;
    const released = lease.nack(0, { status: 'retry' }, { signal: shutdown.abandoningAcks });
    await released.catch((error: unknown) => transport.warn(`cannot release messages of ${queue}`, error));
  }
}
