// Turns the brokers' history into messages pushed, delivered, completed and failed per second.
import type { Sample } from '../ui/chart';

interface QueueOps {
  timeRange: { from: string; to: string };
  bucketMinutes: number;
  series: {
    bucket: string;
    pushPerSecond: number;
    popPerSecond: number;
    completedPerSecond: number;
    failedPerSecond: number;
  }[];
}

interface MinuteTotals {
  from: string;
  to: string;
  dataPoints: {
    timestamp: string;
    messages: number;
    popMessages: number;
    completedMessages: number;
    failedMessages: number;
  }[];
}

/** Brokers write each minute's counts just after it ends. Later buckets are unknown, not zero. */
const historyDelaySeconds = 65;

const seconds = (time: string) => Date.parse(time) / 1000;

/** Adds the buckets without traffic, which the server omits. */
function fillIdle({ from, to }: QueueOps['timeRange'], step: number, samples: Sample[]): Sample[] {
  const known = new Set(samples.map(([time]) => time));
  const idle: Sample[] = [];
  for (let t = Math.ceil(seconds(from) / step) * step; t < seconds(to) - historyDelaySeconds; t += step) {
    if (!known.has(t)) idle.push([t, 0, 0, 0, 0]);
  }
  return [...samples, ...idle].sort((a, b) => a[0] - b[0]);
}

export function queueRates({ timeRange, bucketMinutes, series }: QueueOps) {
  return fillIdle(
    timeRange,
    bucketMinutes * 60,
    series.map((r) => [seconds(r.bucket), r.pushPerSecond, r.popPerSecond, r.completedPerSecond, r.failedPerSecond]),
  );
}

export function clusterRates(totals: MinuteTotals) {
  return fillIdle(
    totals,
    60,
    totals.dataPoints.map((p) => [
      seconds(p.timestamp),
      ...[p.messages, p.popMessages, p.completedMessages, p.failedMessages].map((n) => n / 60),
    ]),
  );
}
