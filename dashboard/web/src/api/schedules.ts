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
