import { now } from '../clock.js';
import type { Lease } from '../lease.js';

/** The time in which a consumer must expect to start all the jobs that it prefetches. */
const HORIZON_MS = 100;
const MAX_PER_WORKER = 3;
/** Follows a return, so that a mix of quick and slow jobs does not cause one after another. */
const PAUSE_MS = 1000;
/** Covers slow responses, and the time between two acks. */
const ROUND_TRIPS = 2;

/** Predicts how many jobs a consumer starts before more can arrive. */
export class PrefetchEstimate {
  roundTripMs = 0;
  /** By the last response to an ack. */
  #offered = false;
  /** Running jobs whose earlier lease may have expired. */
  #interrupted = 0;
  /** Quick jobs in about the last `HORIZON_MS`. */
  #recent = 0;
  #updatedAt = 0;
  #pausedUntil = 0;

  constructor(private readonly concurrency: number) {}

  /** Records the start of a job. The returned function records its end. */
  observe({ messages: [first] }: Lease): () => void {
    const began = now();
    const interrupted = first && first.deliveryAttempt > (first.failures ?? 0) + 1 ? 1 : 0;
    this.#interrupted += interrupted;
    return () => {
      const time = now();
      this.#interrupted -= interrupted;
      this.#recent *= Math.exp((this.#updatedAt - time) / HORIZON_MS);
      this.#updatedAt = time;
      if (time - began < HORIZON_MS) this.#recent++;
    };
  }

  /** Records whether a response offers prefetching, and how long after the end of a job it has arrived. */
  noteResponse(offered: boolean, tookMs: number): void {
    this.roundTripMs += (tookMs - this.roundTripMs) / 4;
    this.#offered = offered;
    if (!offered) this.#recent = 0;
  }

  pause(): void {
    this.#pausedUntil = now() + PAUSE_MS;
  }

  /** Returns how many jobs the consumer should have beyond those of its workers. */
  wanted(): number {
    if (!this.#offered || this.#interrupted > 0 || now() < this.#pausedUntil) return 0;
    const expected = this.#recent * Math.min((ROUND_TRIPS * this.roundTripMs) / HORIZON_MS, 1);
    return Math.min(Math.floor(expected), MAX_PER_WORKER * this.concurrency);
  }
}
