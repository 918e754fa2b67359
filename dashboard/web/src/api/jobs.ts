// The counts of a group's jobs, and the actions on unfinished ones.
import { count } from '../lib/format';
import { route, withQuery } from '../lib/router';
import { api } from './client';
import { path, toApiError, type ApiError } from './http';
import type { Job } from './queues';

export type JobFilter = Partial<Record<'queue' | 'consumerGroup' | 'partition' | 'signature' | 'from' | 'to', string>>;

/** A queue option that keeps the group from getting its due jobs. */
export interface JobWait {
  reason: 'rateLimit' | 'maxLeases' | 'hold';
  limit: string;
  partitions: number;
  until: string | null;
}

export interface JobPage {
  queue: string;
  consumerGroup: string;
  consumerGroups: string[];
  unordered: boolean;
  paused?: boolean;
  /** Only on the first page. */
  counts?: Partial<Record<string, number>> | null;
  waitingFor?: JobWait[];
  jobs: Job[];
  nextCursor: string | null;
}

/** The server stops counting dead and delayed jobs here. */
const maxRowCount = 100_000;

export function showCount(state: string, counts: JobPage['counts']) {
  const jobs = counts?.[state];
  if (jobs === undefined) return '–';
  return count(jobs) + ((state === 'dead' || state === 'delayed') && jobs >= maxRowCount ? '+' : '');
}

/** The address of a group's counts, with as little of its list as possible. */
export const countsUrl = (filter: JobFilter) => withQuery('/api/v1/jobs', { ...filter, limit: 1, preview: 1 });

function act<T>(action: string, job: Job, cluster?: string) {
  const { queue, consumerGroup, partition, offset, transactionId, timerKey } = job;
  const name = timerKey ? { timerKey, transactionId } : { offset };
  const body = { consumerGroup: consumerGroup ?? undefined, partition, ...name };
  return api.post<T>(path`/api/v1/queues/${queue}/jobs/${action}`, body, cluster);
}

export const retryJob = (job: Job) => act<{ retried: boolean }>('retry', job);

const longestRateWait = 10_000;

/** Repeats a request that the plan's rate has refused. */
async function withinRate(request: () => Promise<unknown>) {
  for (;;) {
    try {
      return await request();
    } catch (failure) {
      const { status, retryAfterMs = 1000 } = toApiError(failure);
      if (status !== 429 || retryAfterMs > longestRateWait) throw failure;
      await new Promise((resolve) => setTimeout(resolve, retryAfterMs));
    }
  }
}

/**
 * Cancels jobs one at a time, and goes on if one has finished or is gone. It removes each cancelled job from `left`, so
 * that a second call cannot cancel a newer timer with the same key.
 */
export async function cancelJobs(left: Set<Job>) {
  const { cluster } = route.get().params; // the user may switch to another one meanwhile
  let refusal: ApiError | undefined;
  for (const job of left) {
    try {
      await withinRate(() => act('cancel', job, cluster));
      left.delete(job);
    } catch (failure) {
      refusal = toApiError(failure);
      if (![404, 409].includes(refusal.status)) break;
    }
  }
  if (refusal) throw refusal;
}

/** Returns how many retries became due. After a failure it is safe to call again. */
export async function retryAllJobs({ queue = '', consumerGroup, partition }: JobFilter) {
  const url = path`/api/v1/queues/${queue}/jobs/retry-all`;
  let total = 0;
  let cursor: string | undefined;
  do {
    const step = await api.post<{ retried: number; nextCursor: string | null }>(url, {
      consumerGroup,
      partition,
      cursor,
    });
    total += step.retried;
    cursor = step.nextCursor ?? undefined;
  } while (cursor);
  return total;
}
