// The counts of a group's jobs, and the actions on unfinished ones.
import { count } from '../lib/format';
import { withQuery } from '../lib/router';
import { api } from './client';
import { path } from './http';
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

const act = <T>(action: string, { queue, consumerGroup, partition, offset, transactionId, timerKey }: Job) =>
  api.post<T>(path`/api/v1/queues/${queue}/jobs/${action}`, {
    consumerGroup: consumerGroup ?? undefined,
    partition,
    ...(timerKey ? { timerKey, transactionId } : { offset }),
  });

export const retryJob = (job: Job) => act<{ retried: boolean }>('retry', job);
export const cancelJob = (job: Job) => act('cancel', job);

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
