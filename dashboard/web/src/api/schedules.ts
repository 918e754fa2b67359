import { withQuery } from '../lib/router';
import { api } from './client';
import type { Payload } from './queues';

export interface Schedule extends Payload {
  name: string;
  queue: string;
  partition: string;
  cron: string;
  timezone: string;
  paused: boolean;
  nextTimes: string[];
  lastResult: { tick: string; status: 'pushed' | 'retrying' | 'skipped'; error?: string } | null;
}

/** The fetcher of a query for every page of the schedules. */
export async function listSchedules(url: string, signal: AbortSignal) {
  const all: Schedule[] = [];
  let after: string | null = null;
  do {
    const pageUrl = withQuery(url, { limit: 1000, after });
    const page: { schedules: Schedule[]; nextAfter: string | null } = await api.get(pageUrl, signal);
    all.push(...page.schedules);
    after = page.nextAfter;
  } while (after);
  return all;
}
