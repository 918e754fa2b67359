import { now, startTimer } from '../clock.js';
import type { Lease } from '../lease.js';
import type { PrefetchEstimate } from './prefetch-estimate.js';

/** How long a prefetched job may wait for a worker. */
const MAX_WAIT_MS = 250;
const CHECK_MS = 25;

/** The part of a pop that asks for jobs beyond those of free workers. */
export interface PrefetchRequest {
  jobs: number;
  /** For starting them. The response may stay unread for long, so it counts from the request. */
  deadline: number;
}

/** Holds leased jobs until a worker is free, or gives them back. */
export class PrefetchBuffer {
  readonly #jobs: Lease[] = [];
  /** The open requests, oldest first, and the jobs that they ask for. */
  readonly #requests = new Set<PrefetchRequest>();
  #coming = 0;
  /** Free workers. There are never more than `#coming`. */
  readonly #waiting: ((job: Lease | undefined) => void)[] = [];
  #checking = false;

  constructor(
    readonly estimate: PrefetchEstimate,
    private readonly giveBack: (jobs: Lease[]) => void,
  ) {}

  /** Returns a request for up to `room` jobs, if there is a need. The caller must pass it to `receive`. */
  ask(room: number): PrefetchRequest | undefined {
    const jobs = Math.min(this.estimate.wanted() - this.#spare(), room);
    if (jobs <= 0) return undefined;
    const request = { jobs, deadline: now() + this.estimate.roundTripMs + MAX_WAIT_MS };
    this.#requests.add(request);
    this.#coming += jobs;
    this.#scheduleCheck();
    return request;
  }

  /** Takes the jobs that a request has brought, if any. */
  receive(request: PrefetchRequest, jobs: Lease[]): void {
    if (!this.#requests.delete(request)) {
      this.giveBack(jobs); // the buffer has been cleared meanwhile
      return;
    }
    this.#coming -= request.jobs;
    const startBy = Math.min(now() + MAX_WAIT_MS, request.deadline);
    for (const job of jobs) job.startBy = startBy;
    this.#jobs.push(...jobs);
    this.#serve();
  }

  /** Promises a free worker the next job, if one is here or on its way. That resolves to nothing if it does not arrive. */
  reserve(): Promise<Lease | undefined> | undefined {
    if (this.#spare() === 0) return undefined;
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      this.#serve();
    });
  }

  /** Gives back the buffered jobs, those that are on their way, and `also`. Prefetching then pauses. */
  clear(...also: Lease[]): void {
    this.estimate.pause();
    this.giveBack([...also, ...this.#jobs.splice(0)]);
    this.#requests.clear();
    this.#coming = 0;
    this.#serve();
  }

  /** Returns the number of jobs that no worker has reserved. */
  #spare(): number {
    return this.#jobs.length + this.#coming - this.#waiting.length;
  }

  /** Gives jobs to the waiting workers, and dismisses those for which none is coming. */
  #serve(): void {
    while (this.#waiting.length > (this.#jobs.length > 0 ? 0 : this.#coming)) {
      this.#waiting.shift()?.(this.#jobs.shift());
    }
  }

  #scheduleCheck(): void {
    if (this.#checking || this.#jobs.length + this.#coming === 0) return;
    this.#checking = true;
    startTimer(() => this.#check(), CHECK_MS);
  }

  /** Clears the buffer if its oldest job or request is overdue. */
  #check(): void {
    const [request] = this.#requests;
    if (now() > Math.min(this.#jobs[0]?.startBy ?? Infinity, request?.deadline ?? Infinity)) this.clear();
    this.#checking = false;
    this.#scheduleCheck();
  }
}
