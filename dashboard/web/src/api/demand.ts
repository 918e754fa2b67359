// What a cluster has asked of a limit over time: the recorded demand for a rate, and the metered usage for storage.
import { useCallback } from 'preact/hooks';
import { withQuery } from '../lib/router';
import type { Sample } from '../ui/chart';
import { api } from './client';
import { admin, type List } from './control';
import { limitOf, type Level } from './limits';
import { slow, useQuery } from './query';

/** The routes that describe one cluster's limits. */
export interface LimitRoutes {
  effective: string;
  /** The parent of each limit's history. */
  limits: string;
  usage: string;
  refusals: string;
}

export const consoleRoutes: LimitRoutes = {
  effective: '/api/console/limits',
  limits: '/api/console/limits',
  usage: '/api/console/usage',
  refusals: '/api/console/refusals',
};

export const adminRoutes = (cluster: string): LimitRoutes => ({
  effective: admin`/clusters/${cluster}/effective`,
  limits: admin`/clusters/${cluster}/limits`,
  usage: withQuery(admin`/usage`, { cluster }),
  refusals: withQuery(admin`/refusals`, { cluster }),
});

export const windows = {
  '1h': { minutes: 60, name: 'the last hour', usageGroup: 'minute', usageStep: 60 },
  '24h': { minutes: 1440, name: 'the last 24 hours', usageGroup: 'hour', usageStep: 3600 },
};
export type Window = keyof typeof windows;

export interface Suggestion {
  rate: number;
  burst?: number | null;
}

export interface Demand {
  window: Window;
  /** The peak of each step and, for a rate, its mean. */
  samples: Sample[];
  peak: number;
  /** Null if the current limit would have refused nothing. Absent if the server makes no suggestions for the limit. */
  suggested?: Suggestion | null;
}

interface History {
  points: { at: string; peak: number; mean: number }[];
  suggested: Suggestion | null;
}

const isRate = (name: string) => !!limitOf({ name }).burst;

export const hasHistory = (name: string) => isRate(name) || name === 'parked' || name === 'storage';

/** An idle cluster's storage is sampled every three minutes, and an empty one's not at all. */
const sampleLifeSeconds = 240;

async function storageSamples(routes: LimitRoutes, window: Window, signal: AbortSignal): Promise<Sample[]> {
  const { minutes, usageGroup: group, usageStep: step } = windows[window];
  const now = Date.now() / 1000;
  const from = new Date(1000 * (now - 60 * minutes - sampleLifeSeconds)).toISOString();
  const url = withQuery(routes.usage, { group, op: 'storage', from });
  const { items } = await api.get<List<{ start: string; retained_bytes: number }>>(url, signal);
  const stored = items.map((row) => ({ start: Date.parse(row.start) / 1000, bytes: row.retained_bytes }));
  const samples: Sample[] = [];
  for (let time = Math.floor(now / step) * step - 60 * minutes; time <= now; time += step) {
    const last = stored.findLast((row) => row.start < time + step); // a tenant's hours may start at half past
    const holds = last && Math.min(now, time + step) - (last.start + step) < sampleLifeSeconds;
    samples.push([time, holds ? last.bytes : 0]);
  }
  return samples;
}

async function loadDemand(routes: LimitRoutes, name: string, window: Window, signal: AbortSignal): Promise<Demand> {
  const withPeak = (samples: Sample[]) => ({ window, samples, peak: Math.max(0, ...samples.map((s) => s[1] ?? 0)) });
  if (name === 'storage') return withPeak(await storageSamples(routes, window, signal));
  const history = await api.get<History>(withQuery(`${routes.limits}/${name}/history`, { window }), signal);
  const samples = history.points.map((p): Sample => [Date.parse(p.at) / 1000, p.peak, p.mean]);
  return { ...withPeak(samples), suggested: history.suggested };
}

/** A day's chart has steps of several minutes, and costs the server 24 times as much as an hour's. */
const intervals = { '1h': slow, '24h': 5 * 60_000 };

/** Polls the demand for a limit while it is `wanted`. `routes` must keep its identity between renders. */
export function useDemand(routes: LimitRoutes, { name, limit, burst }: Level, window: Window, wanted = true) {
  const load = useCallback(
    (_key: string, signal: AbortSignal) => loadDemand(routes, name, window, signal),
    [routes, name, window],
  );
  // The suggestion depends on the limit's values, so a change of them starts a new query.
  const key = JSON.stringify([limit, burst]);
  return useQuery(wanted && hasHistory(name) ? key : null, intervals[window], load);
}
