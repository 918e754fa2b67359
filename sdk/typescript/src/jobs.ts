import { encode, payloadTexts } from './codec.js';
import { checkOptions, signalOf } from './options.js';
import { type CallOptions, segment, type Transport } from './transport.js';
import type * as wire from './wire.js';
import { jobResource, resource } from './write-order.js';

export type JobState = 'delayed' | 'waiting' | 'running' | 'retrying' | 'dead';

/**
 * Names a job by its timer key, its offset or, without those, as the partition's newest job with the id. A listed `Job`
 * will do.
 */
export type JobRef = { group?: string; partition?: string } & (
  { offset: number } | { transactionId: string } | { timerKey: string }
);

/** A message with its state in one consumer group. */
export interface Job {
  transactionId: string;
  group: string;
  partition: string;
  /** -1 for a delayed job. */
  offset: number;
  state: JobState;
  /** Deliveries so far. */
  attempts: number;
  lastError: string | null;
  /** Null unless the job waits for a retry that is not due yet. */
  retryAt: Date | null;
  /** True while the job waits for its turn because its leases have expired repeatedly. */
  suspect?: boolean;
  /** When a delayed job is due. */
  deliverAt?: Date;
  /** The key of a delayed job's timer. */
  timerKey?: string;
  /** For `deadLetters.replay`. Null unless the job is dead. */
  deadLetterId: string | null;
  headers: Record<string, string>;
  /** The payload, not validated. It is null if it was removed or the key may not read it. */
  data: unknown;
  /** The payload's JSON text, for a codec. */
  json: string;
}

/** A queue setting or a hold that keeps a group from getting its due jobs. */
export interface JobWait {
  reason: 'rateLimit' | 'maxLeases' | 'hold';
  /** The setting's value; empty for a hold. */
  limit: string;
  /** How many partitions are at the limit. */
  partitions: number;
  /** When the first of them may deliver again. */
  until: Date | null;
}

export interface JobFilter extends CallOptions {
  group?: string;
  /** Default: all partitions. */
  partition?: string;
}

function toWire(job: Partial<Job>): wire.JobRef {
  // A misspelt group or partition would name another job. Only a listed job may have more members.
  if (job.state === undefined) checkOptions(job, 'group', 'partition', 'offset', 'transactionId', 'timerKey');
  const { group, partition, offset, transactionId, timerKey } = job;
  // With both its key and its id, a delayed job is also found once it is due.
  const name = offset === undefined || timerKey !== undefined ? { transactionId, timerKey } : { offset };
  // A list shows the default group even if nobody reads the queue. Naming it in a cancel would make it a reader.
  const consumerGroup = job.state !== undefined && group === '__QUEUE_MODE__' ? undefined : group;
  return { consumerGroup, partition, ...name };
}

/** The jobs of a queue. Reading them needs the scope `read` or `admin`, and changing them `consume` or `admin`. */
export class Jobs {
  /** @internal */
  constructor(
    private readonly transport: Transport,
    private readonly queue: string,
  ) {}

  /**
   * Iterates over a group's jobs in one state, by partition and offset. Dead jobs come with the latest failure first, and
   * delayed jobs with the next one due.
   */
  async *list(state: JobState, filter: JobFilter = {}): AsyncGenerator<Job, void> {
    let cursor: string | undefined;
    do {
      const { body, text } = await this.#page(filter, { state, cursor });
      const texts = payloadTexts(text);
      yield* body.jobs.map((job, i) => ({
        transactionId: job.transactionId,
        group: body.consumerGroup,
        partition: job.partition,
        offset: job.offset,
        state,
        attempts: job.attempts,
        lastError: job.lastError,
        retryAt: job.retryAt === null ? null : new Date(job.retryAt),
        ...(job.suspect && { suspect: true }),
        ...(job.deliverAt && { deliverAt: new Date(job.deliverAt), timerKey: job.timerKey }),
        deadLetterId: job.deadLetterId,
        headers: job.headers ?? {},
        data: job.data ?? null,
        json: texts[i] ?? 'null',
      }));
      cursor = body.nextCursor ?? undefined;
    } while (cursor);
  }

  /** Counts a group's jobs in each state. */
  async counts(filter: JobFilter = {}): Promise<Record<JobState, number>> {
    return { delayed: 0, ...(await this.#page(filter, { limit: 1, preview: 1 })).body.counts };
  }

  /** Returns the settings that keep a group from getting its due jobs at the moment. */
  async waitingFor(filter: JobFilter = {}): Promise<JobWait[]> {
    const { waitingFor = [] } = (await this.#page(filter, { limit: 1, preview: 1 })).body;
    return waitingFor.map((wait) => ({ ...wait, until: wait.until === null ? null : new Date(wait.until) }));
  }

  /** Makes a retrying or delayed job due. It resolves to false if it has no delay, and rejects with 409 if finished. */
  async retry(job: JobRef, options: CallOptions = {}): Promise<boolean> {
    return (await this.#act<wire.JobRetried>('retry', toWire(job), signalOf(options))).retried;
  }

  /** Ends all retry delays of a group, and returns how many. Delayed jobs keep their times. */
  async retryAll(filter: JobFilter = {}): Promise<number> {
    checkOptions(filter, 'group', 'partition', 'signal');
    const request: wire.RetryAllRequest = { consumerGroup: filter.group, partition: filter.partition };
    for (let retried = 0; ;) {
      const step = await this.#act<wire.JobsRetried>('retry-all', request, filter.signal);
      retried += step.retried;
      if (step.nextCursor === null) return retried;
      request.cursor = step.nextCursor;
    }
  }

  /**
   * Cancels a job of an unordered queue for one group, and returns its previous state. A running job loses its lease.
   * It rejects with 409 if the job has otherwise finished. A delayed job, also of an ordered queue, is deleted for all
   * groups. After an unknown outcome, only a cancel by offset is retried. An id or a key may name another job by then.
   */
  async cancel(
    job: JobRef,
    options: CallOptions = {},
  ): Promise<'delayed' | 'waiting' | 'running' | 'retrying' | 'cancelled'> {
    return (await this.#act<wire.JobCancelled>('cancel', toWire(job), signalOf(options))).previousState;
  }

  #page(filter: JobFilter, more: Record<string, string | number | undefined>) {
    checkOptions(filter, 'group', 'partition', 'signal');
    const query = { queue: this.queue, consumerGroup: filter.group, partition: filter.partition, ...more };
    return this.transport.send<wire.JobPage>({ method: 'GET', path: '/jobs', query, signal: filter.signal });
  }

  async #act<T>(
    action: string,
    request: wire.JobRef & wire.RetryAllRequest,
    signal: AbortSignal | undefined,
  ): Promise<T> {
    const path = `/queues/${segment(this.queue)}/jobs/${action}`;
    const { partition, offset, transactionId, timerKey } = request;
    const writes = timerKey ? [resource('timer', this.queue, timerKey)] : [];
    if (transactionId) writes.push(jobResource(this.queue, partition, transactionId));
    // A repeated retry could end the delay after the job's next failure too.
    const repeatable = action === 'cancel' && offset !== undefined;
    const body = encode(request);
    return (await this.transport.send<T>({ method: 'POST', path, body, repeatable, writes, signal })).body;
  }
}
