import { useCallback, useEffect, useState } from 'preact/hooks';
import { backlogSamples, type BacklogHistory } from '../../api/backlog';
import { api } from '../../api/client';
import { mapQuery, slow, useQuery, type Query } from '../../api/query';
import type { Counts } from '../../api/queues';
import { clusterRates, queueRates } from '../../api/throughput';
import { useParams, withQuery } from '../../lib/router';
import { Chart, type Sample } from '../../ui/chart';
import { Loaded } from '../../ui/feedback';
import { Card, Segmented } from '../../ui/layout';

const ranges = { 15: '15 min', 60: '1 h', 360: '6 h', 1440: '24 h' };
const throughputSeries = ['Pushed', 'Delivered', 'Completed', 'Failed'];
const backlogSeries = ['Backlog', 'Running'];
const maxBacklogSamples = 200;

const minutesAgo = (minutes: string) => new Date(Date.now() - Number(minutes) * 60_000).toISOString();

function Graph({ series, query, ...card }: { title: string; about: string; series: string[]; query: Query<Sample[]> }) {
  const { minutes = '15' } = useParams();
  return (
    <Card {...card} actions={<Segmented param="minutes" value={minutes} options={ranges} />}>
      <Loaded query={query}>
        {(samples) => <Chart label={card.title} series={series} samples={samples} minutes={Number(minutes)} />}
      </Loaded>
    </Card>
  );
}

export function Throughput({ queue }: { queue?: string }) {
  const { minutes = '15' } = useParams();
  const load = useCallback(
    async (url: string, signal: AbortSignal) => {
      const from = minutesAgo(minutes);
      return queue
        ? queueRates(await api.get(withQuery(url, { from, queue }), signal))
        : clusterRates(await api.get(withQuery(url, { from, interval: 'minute' }), signal));
    },
    [minutes, queue],
  );
  const query = useQuery(queue ? '/api/v1/analytics/queue-ops' : '/api/v1/status/analytics', slow, load);
  return <Graph title="Throughput" about="Messages per second" series={throughputSeries} query={query} />;
}

/**
 * Plots the stored history, and after it each value of `counts` since the page was opened. Times without one (a failed call,
 * a hidden tab) are left as gaps.
 */
export function Backlog({ queue, counts, createdAt }: { queue?: string; counts: Counts; createdAt?: string }) {
  const { minutes = '15' } = useParams();
  const load = useCallback(
    (url: string, signal: AbortSignal) =>
      api.get<BacklogHistory>(withQuery(url, { from: minutesAgo(minutes) }), signal),
    [minutes],
  );
  const history = useQuery(withQuery('/api/v1/analytics/backlog', { queue }), slow, load);
  const [samples, setSamples] = useState<Sample[]>([]);
  useEffect(() => {
    const now = Date.now() / 1000;
    setSamples((old) => {
      const gap: Sample[] = now - (old.at(-1)?.[0] ?? now) > (2 * slow) / 1000 ? [[now - 1]] : [];
      return [...old.slice(-maxBacklogSamples), ...gap, [now, counts.pending, counts.processing]];
    });
  }, [counts]);
  const query = mapQuery(history, (stored) => {
    const before = backlogSamples(stored, createdAt).filter(([time]) => time < (samples[0]?.[0] ?? Infinity));
    return [...before, ...samples];
  });
  return <Graph title="Backlog" about="Unfinished jobs" series={backlogSeries} query={query} />;
}
