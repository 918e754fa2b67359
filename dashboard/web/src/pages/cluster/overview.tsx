import { CircleCheck, TriangleAlert } from 'lucide-preact';
import type { EffectiveLimits } from '../../api/control';
import { limitOf, nearlyFull, refusedRecently, usedShare } from '../../api/limits';
import { live, useQuery, useSizedQuery, type Query } from '../../api/query';
import { groupLabel, type Group, type QueueSummary, type Totals } from '../../api/queues';
import { standalone } from '../../api/session';
import { bytes, count, duration, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, useParams } from '../../lib/router';
import { Empty, Loaded, type Tone } from '../../ui/feedback';
import { Card, Page, Stat } from '../../ui/layout';
import { numeric, Table } from '../../ui/table';
import { Backlog, Throughput } from '../queues/charts';
import { CountStats } from '../queues/detail';
import { useGroups } from '../queues/groups';
import { NoQueues, QueueLink, useQueues } from '../queues/list';
import { explainBlock } from './limits';

const rowsShown = 6;

export function Overview() {
  const { cluster } = useParams();
  const totals = useSizedQuery<Totals>('/api/v1/resources/overview', (t) => t.partitions);
  return (
    <Page
      title="Overview"
      about={standalone ? 'Live state of this broker.' : `Live state of the cluster ${cluster ?? ''}.`}
    >
      <Loaded query={totals}>
        {(t) => (
          <>
            <dl class="stats">
              <Stat label="Queues" value={count(t.queues)} note={`with ${plural(t.partitions, 'partition')}`} />
              <CountStats counts={t.messages} />
              <Stat
                label="Oldest pending"
                value={t.messages.pending ? duration(Math.round(t.lag.time.max)) : '–'}
                note="since it was pushed"
              />
            </dl>
            <div class="columns">
              <Throughput />
              <Backlog counts={t.messages} />
            </div>
          </>
        )}
      </Loaded>
      <div class="columns">
        <Attention totals={totals} />
        <Card title="Largest backlogs" actions={<a href={href('queues')}>All queues</a>}>
          <Loaded query={useQueues()}>
            {({ queues }) => (
              <Table<QueueSummary>
                label="Largest backlogs"
                rows={queues.toSorted((a, b) => b.messages.pending - a.messages.pending).slice(0, rowsShown)}
                empty={<NoQueues />}
                columns={[
                  { title: 'Queue', cell: (q) => <QueueLink queue={q.name} /> },
                  numeric('Pending', (q) => q.messages.pending),
                  numeric('Size', (q) => q.retainedBytes, bytes),
                ]}
              />
            )}
          </Loaded>
        </Card>
      </div>
    </Page>
  );
}

type Finding = [tone: Tone, text: string, link: string];

function* findings(limits?: EffectiveLimits, totals?: Totals, groups: Group[] = []): Generator<Finding> {
  for (const reason of limits?.block_reasons ?? []) yield ['bad', explainBlock(reason), href('limits')];
  for (const level of limits?.levels ?? []) {
    const { label } = limitOf(level);
    const share = usedShare(level) ?? 0;
    if (refusedRecently(level))
      yield ['bad', `${label} limit: ${plural(level.refused, 'request')} refused`, href('limits')];
    else if (share >= nearlyFull && level.mode !== 'off')
      yield ['warn', `${label} limit: ${Math.floor(share * 100)}% used`, href('limits')];
  }
  if (totals?.messages.deadLetter)
    yield ['warn', `${plural(totals.messages.deadLetter, 'dead letter')} to review`, href('dead-letters')];
  const lagging = groups.filter((g) => g.state === 'Lagging').sort((a, b) => b.lagSeconds - a.lagSeconds);
  for (const g of lagging.slice(0, rowsShown)) {
    yield [
      'warn',
      `${groupLabel(g.name)} is ${duration(g.lagSeconds)} behind on ${showName(g.queue)}`,
      href('groups/detail', { group: g.name, queue: g.queue }),
    ];
  }
  if (lagging.length > rowsShown)
    yield ['warn', plural(lagging.length - rowsShown, 'more lagging group'), href('groups')];
}

function Attention({ totals }: { totals: Query<Totals> }) {
  const limits = useQuery<EffectiveLimits>(standalone ? null : '/api/console/limits', live);
  const groups = useGroups();
  const found = [...findings(limits.data, totals.data, groups.data)].sort(
    ([a], [b]) => Number(b === 'bad') - Number(a === 'bad'),
  );
  const error = limits.error ?? totals.error ?? groups.error;
  const complete = !error && totals.data && groups.data && (standalone || limits.data); // "all clear" needs every source
  return (
    <Card title="Needs attention">
      <Loaded query={{ error, data: complete || found.length ? found : undefined }}>
        {(list) =>
          list.length ? (
            <ul class="findings">
              {list.map(([tone, text, link], i) => (
                <li key={i} class={tone}>
                  <TriangleAlert />
                  <a href={link}>{text}</a>
                </li>
              ))}
            </ul>
          ) : (
            <Empty icon={CircleCheck} title="All clear">
              No refused requests, lagging groups or dead letters.
            </Empty>
          )
        }
      </Loaded>
    </Card>
  );
}
