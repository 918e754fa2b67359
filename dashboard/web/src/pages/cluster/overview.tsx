import { mapQuery, useSizedQuery } from '../../api/query';
import type { QueueSummary, Totals } from '../../api/queues';
import { standalone } from '../../api/session';
import { bytes, count, duration, plural } from '../../lib/format';
import { href, useParams } from '../../lib/router';
import { Loaded } from '../../ui/feedback';
import { Card, Page, Stat } from '../../ui/layout';
import { numeric, Table } from '../../ui/table';
import { Backlog, Throughput } from '../queues/charts';
import { NoQueues, QueueLink, useQueues } from '../queues/list';
import { Attention } from './attention';

const rowsShown = 6;
const byBacklog = (a: QueueSummary, b: QueueSummary) => b.messages.pending - a.messages.pending;

export function Overview() {
  const { cluster } = useParams();
  const totals = useSizedQuery<Totals>('/api/v1/resources/overview', (t) => t.partitions);
  const queueList = useQueues();
  return (
    <Page
      title="Overview"
      about={standalone ? 'Live state of this broker.' : `Live state of the cluster ${cluster ?? ''}.`}
    >
      <Attention />
      <Loaded query={totals}>
        {(t) => (
          <>
            <Tiles totals={t} />
            <div class="columns">
              <Throughput />
              <Backlog counts={t.messages} createdAt={queueList.data?.queues.map((q) => q.createdAt).sort()[0]} />
            </div>
          </>
        )}
      </Loaded>
      <Card title="Largest backlogs" actions={<a href={href('queues')}>All queues</a>}>
        <Table<QueueSummary>
          label="Largest backlogs"
          rowId={(q) => q.name}
          rows={mapQuery(queueList, ({ queues }) => queues.toSorted(byBacklog).slice(0, rowsShown))}
          empty={<NoQueues />}
          columns={[
            { title: 'Queue', cell: (q) => <QueueLink queue={q.name} /> },
            numeric('Backlog', (q) => q.messages.pending),
            numeric('Size', (q) => q.retainedBytes, bytes),
          ]}
        />
      </Card>
    </Page>
  );
}

function Tiles({ totals: { queues, partitions, messages, lag } }: { totals: Totals }) {
  const queuesBy = (sort: string) => href('queues', { sort, order: 'desc' });
  return (
    <dl class="stats">
      <Stat
        label="Queues"
        value={count(queues)}
        note={`with ${plural(partitions, 'partition')}`}
        link={href('queues')}
      />
      <Stat label="Backlog" value={count(messages.pending)} note="unfinished jobs" link={queuesBy('Backlog')} />
      <Stat label="Running" value={count(messages.processing)} note="leased to workers" link={queuesBy('Running')} />
      <Stat
        label="Dead letters"
        value={count(messages.deadLetter)}
        note="failed and set aside"
        link={href('dead-letters')}
      />
      <Stat
        label="Backlog age"
        value={messages.pending ? duration(Math.round(lag.time.max)) : '–'}
        note="of its oldest job"
        link={href('groups')}
      />
    </dl>
  );
}
