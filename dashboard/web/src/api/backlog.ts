// Turns the brokers' backlog history into the samples of a chart.
import type { Sample } from '../ui/chart';

export interface BacklogHistory {
  timeRange: { from: string };
  bucketMinutes: number;
  series: { bucket: string; pending: number; processing: number }[];
}

const seconds = (time: string) => Date.parse(time) / 1000;

/**
 * The history begins with the cluster's first sample. The backlog was zero until `createdAt`, when the first queue was
 * created. If the first sample is much later, as after an upgrade, the time between them is a gap.
 */
export function backlogSamples({ timeRange, bucketMinutes, series }: BacklogHistory, createdAt?: string): Sample[] {
  const stored = series.map((p): Sample => [seconds(p.bucket), p.pending, p.processing]);
  if (!createdAt) return stored;
  const from = seconds(timeRange.from);
  const first = stored[0]?.[0];
  const emptyUntil = Math.min(seconds(createdAt), first ?? Infinity) - 1;
  if (emptyUntil <= from) return stored;
  const gap: Sample[] = first && first - emptyUntil > 2 * bucketMinutes * 60 ? [[emptyUntil + 1]] : [];
  return [[from, 0, 0], [emptyUntil, 0, 0], ...gap, ...stored];
}
