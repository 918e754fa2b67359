import { useCallback, useEffect, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { slow, useQuery } from '../../api/query';
import type { Counts, QueueOps } from '../../api/queues';
import { useParams, withQuery } from '../../lib/router';
import { Chart, type Sample } from '../../ui/chart';
import { Loaded } from '../../ui/feedback';
import { Card, Segmented } from '../../ui/layout';

const ranges = { 15: '15 min', 60: '1 h', 360: '6 h', 1440: '24 h' };
const throughputSeries = ['Pushed', 'Delivered', 'Acknowledged'];
const backlogSeries = ['Pending', 'In flight'];
const maxBacklogSamples = 200;

/** Brokers write each minute's counts just after it ends. Later buckets are unknown, not zero. */
const historyDelaySeconds = 65;

/** Adds up the queues. The server omits buckets without traffic. */
function totalRates({ timeRange, bucketMinutes, series }: QueueOps): Sample[] {
  const step = bucketMinutes * 60;
  const seconds = (time: string) => Date.parse(time) / 1000;
  const rates = new Map<number, number[]>();
  for (
    let t = Math.ceil(seconds(timeRange.from) / step) * step;
    t < seconds(timeRange.to) - historyDelaySeconds;
    t += step
  )
    rates.set(t, [0, 0, 0]);
  for (const row of series) {
    const t = seconds(row.bucket);
    const [pushed = 0, delivered = 0, acked = 0] = rates.get(t) ?? [];
    rates.set(t, [pushed + row.pushPerSecond, delivered + row.popPerSecond, acked + row.ackPerSecond]);
  }
  return [...rates].map(([t, values]): Sample => [t, ...values]).sort((a, b) => a[0] - b[0]);
}

export function Throughput({ queue }: { queue?: string }) {
  const { minutes = '15' } = useParams();
  const load = useCallback(
    async (url: string, signal: AbortSignal) => {
      const from = new Date(Date.now() - Number(minutes) * 60_000).toISOString();
      return totalRates(await api.get(withQuery(url, { from }), signal));
    },
    [minutes],
  );
  const query = useQuery(withQuery('/api/v1/analytics/queue-ops', { queue }), slow, load);
  return (
    <Card
      title="Throughput"
      about="Messages per second, updated every minute"
      actions={<Segmented param="minutes" value={minutes} options={ranges} />}
    >
      <Loaded query={query}>
        {(samples) => <Chart label="Throughput" series={throughputSeries} samples={samples} />}
      </Loaded>
    </Card>
  );
}

/** Plots each new value of `counts`. Times without one (a failed call, a hidden tab) are left as gaps. */
export function Backlog({ counts }: { counts: Counts }) {
  const [samples, setSamples] = useState<Sample[]>([]);
  useEffect(() => {
    const now = Date.now() / 1000;
    setSamples((old) => {
      const gap: Sample[] = now - (old.at(-1)?.[0] ?? now) > (2 * slow) / 1000 ? [[now - 1]] : [];
      return [...old.slice(-maxBacklogSamples), ...gap, [now, counts.pending, counts.processing]];
    });
  }, [counts]);
  return (
    <Card title="Backlog" about="Live, since you opened this page">
      <Chart label="Backlog" series={backlogSeries} samples={samples} />
    </Card>
  );
}
