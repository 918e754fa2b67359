import { sendAcks, serverFault } from '../ack.js';
import { afterTurn } from '../clock.js';
import type { Lease } from '../lease.js';
import type { Context } from './context.js';
import { urgent } from './event-loop.js';
import type { Polls } from './polls.js';

/** Gives prefetched jobs back unstarted. Those of one turn of the event loop share a request. */
export class Returns {
  readonly #jobs: Lease[] = [];

  constructor(
    private readonly context: Context,
    private readonly polls: Polls,
  ) {}

  add(jobs: Lease[]): void {
    if (this.#jobs.length === 0 && jobs.length > 0) this.context.shutdown.waitFor(urgent(this.#send()));
    this.#jobs.push(...jobs);
  }

  /** A refusal needs no warning, because the lease has then ended. */
  async #send(): Promise<void> {
    const { transport, queue, shutdown, attemptMs } = this.context;
    await new Promise<void>(afterTurn);
    // Ending the leases earlier would give the jobs to this consumer's own polls.
    if (shutdown.hasBegun()) await this.polls.ended();
    const acks = this.#jobs.splice(0).map((job) => job.unstartedAck());
    const options = { signal: shutdown.abandoningAcks, timeoutMs: attemptMs, check: serverFault };
    await sendAcks(transport, acks, options).catch((error: unknown) =>
      transport.warn(`cannot return prefetched jobs of ${queue}`, error),
    );
  }
}
