import { now } from '../clock.js';
import type { PayloadOptions } from '../codec.js';
import type { Lease, Nack } from '../lease.js';
import { ConsumedMessage } from '../message.js';
import type { BacklogWatch } from './backlog.js';
import type { Context } from './context.js';
import { pauseAfterBlock, urgent } from './event-loop.js';
import type { HandlerRunner } from './handler.js';
import type { Polls } from './polls.js';
import type { PrefetchBuffer } from './prefetch.js';
import { Renewal } from './renewal.js';
import type { NextLease, SharedAcks } from './shared-acks.js';

/** What the workers of a consumer share. */
interface Parts<T> {
  payload: PayloadOptions<T>;
  polls: Polls;
  acks: SharedAcks;
  buffer: PrefetchBuffer;
  backlog: BacklogWatch;
}

/** Handles one lease at a time, and gets the next from the buffer, with its ack or from a poll. */
export class Worker<T> {
  constructor(
    private readonly context: Context,
    private readonly parts: Parts<T>,
    private readonly runner: HandlerRunner<T>,
  ) {}

  async run(): Promise<void> {
    try {
      while (!this.context.shutdown.hasBegun()) {
        let lease = await this.parts.polls.take();
        while (lease) lease = (await this.#process(lease)) ?? (await this.parts.buffer.reserve());
      }
    } finally {
      this.runner.close();
    }
  }

  /** Handles and settles a lease. Returns the next one, if the buffer or the ack has it. */
  async #process(lease: Lease): Promise<Lease | undefined> {
    const { buffer, backlog, acks } = this.parts;
    if (lease.startBy !== undefined) {
      for (let pause; (pause = pauseAfterBlock());) await pause;
      if (now() > lease.startBy || this.context.shutdown.hasBegun()) {
        buffer.clear(lease);
        return undefined;
      }
    }
    const renewal = new Renewal(this.context, lease);
    const endBatch = backlog.begin(lease);
    const endJob = buffer.estimate.observe(lease);
    let next: NextLease;
    let prefetched: Promise<Lease | undefined> | undefined;
    try {
      const nack = await this.#handleMessages(lease, renewal).finally(endJob);
      if (nack?.holdPartition) buffer.clear();
      if (renewal.lost) {
        if (renewal.expired) await this.#settleExpired(lease);
        return undefined;
      }
      renewal.acknowledging = true;
      endBatch(nack?.delayMs ?? (nack?.status === 'failed' ? lease.messages[0]?.retryBackoffMs : 0));
      const alone = nack !== undefined || this.#mustSettleAlone(lease, renewal);
      prefetched = alone ? undefined : buffer.reserve();
      if (alone) await this.#settleAlone(lease, nack);
      else if (prefetched) this.context.shutdown.waitFor(this.#completeWithoutWorker(lease, renewal));
      else await acks.complete(lease, (received) => void (next = received));
    } catch (error) {
      renewal.ackFailed(error);
    } finally {
      if (!prefetched) renewal.stop();
      endBatch();
    }
    return prefetched ?? next;
  }

  async #completeWithoutWorker(lease: Lease, renewal: Renewal): Promise<void> {
    try {
      await this.parts.acks.complete(lease, undefined);
    } catch (error) {
      renewal.ackFailed(error);
    }
    renewal.stop();
  }

  /** Calls the handler for each message in order. Returns the nack that ends the batch early, if any. */
  async #handleMessages(lease: Lease, renewal: Renewal): Promise<Nack | undefined> {
    const { leaseMs, shutdown } = this.context;
    let overdue = false;
    for (let index = 0; index < lease.messages.length; index++) {
      for (let pause; (pause = pauseAfterBlock() ?? renewal.pauseAfterExpiry());) await pause;
      const skip: boolean = overdue || lease.ended || shutdown.hasBegun() || renewal.lost;
      const nack: Nack | undefined = skip
        ? { status: 'retry' }
        : await this.runner.run(new ConsumedMessage({ lease, index, payload: this.parts.payload }), renewal);
      if (renewal.lost) break;
      if (nack) {
        if (skip || nack.holdPartition || shutdown.hasBegun() || !lease.mayDefer) return nack;
        lease.defer(nack);
      } else {
        lease.completed = index + 1;
        // A crash would repeat the jobs that were completed behind a deferred nack.
        overdue = lease.deferredAt !== undefined && now() - lease.deferredAt >= leaseMs;
      }
    }
    return undefined;
  }

  /** Completes the finished messages and releases the others, in case the server has extended the lease after an outage. */
  async #settleExpired(lease: Lease): Promise<void> {
    await lease.idle(); // a commit of the cancelled handler may complete its message
    // A release would start the message of a running handler on a second worker.
    if (this.runner.handlerRunning) return lease.checkpoint({ signal: this.context.shutdown.abandoningAcks });
    const unfinished = lease.completed < lease.messages.length;
    await this.#settleAlone(lease, unfinished ? { status: 'retry' } : undefined);
  }

  #mustSettleAlone(lease: Lease, { blocks }: Renewal): boolean {
    const { leaseMs, shutdown } = this.context;
    // After a long block of the event loop, an ack that is not urgent could starve unnoticed.
    return lease.ended || lease.deferredAt !== undefined || shutdown.hasBegun() || blocks.longestMs() >= leaseMs / 10;
  }

  async #settleAlone(lease: Lease, nack: Nack | undefined): Promise<void> {
    const { shutdown } = this.context;
    const options = { signal: shutdown.abandoningAcks };
    // Ending the lease earlier would give the freed messages to this consumer's own polls.
    if (shutdown.hasBegun()) await this.parts.polls.ended();
    await urgent(nack && !lease.ended ? lease.nack(lease.completed, nack, options) : lease.flush(options));
  }
}
