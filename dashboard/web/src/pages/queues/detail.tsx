import { api } from '../../api/client';
import { path } from '../../api/http';
import { slow, useQuery, useSizedQuery } from '../../api/query';
import { listedPartitions, type Partition, type QueueDetail } from '../../api/queues';
import { can } from '../../api/session';
import { bytes, count, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, navigate, useParams, withQuery } from '../../lib/router';
import { ConfirmDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Card, Page, Segmented, Stat } from '../../ui/layout';
import { actions, numeric, SearchTable } from '../../ui/table';
import { Time } from '../../ui/values';
import { Backlog, Throughput } from './charts';
import { BlockedPartitions } from './delivery';
import { QueueGroups } from './groups';
import { Jobs } from './jobs';
import { Options } from './options';
import { PushButton } from './push';
import { QueueStorage } from './storage';

function Totals({ of: detail }: { of: QueueDetail }) {
  const { pending, processing, deadLetter, total } = detail.totals;
  const partitions = plural(detail.partitionCount ?? detail.partitions.length, 'partition');
  return (
    <dl class="stats">
      {detail.options['unordered'] ? (
        <>
          <Stat label="Waiting or retrying" value={count(pending - processing)} note="jobs without a worker" />
          <Stat label="Running" value={count(processing)} note="jobs leased to workers" />
        </>
      ) : (
        <>
          <Stat label="Pending" value={count(pending)} note="not yet acknowledged" />
          <Stat label="In flight" value={count(processing)} note="leased to consumers" />
        </>
      )}
      <Stat label="Dead letters" value={count(deadLetter)} note="failed and set aside" />
      <Stat label="Stored" value={count(total)} note={`${bytes(detail.retainedBytes)} in ${partitions}`} />
    </dl>
  );
}

/** The totals alone would show a queue whose backlog has expired as healthy. */
function Expired({ queue }: { queue: string }) {
  const url = withQuery('/api/v1/analytics/retention', { queue });
  const expired = useQuery<{ totals: { unfinishedMsgs?: number } }>(url, slow).data?.totals.unfinishedMsgs;
  return expired ? (
    <Notice tone="warn">
      {plural(expired, 'unfinished message')} expired in the last day, because of an age limit in the{' '}
      <a href={href('queues/detail', { queue, tab: 'options' })}>queue's options</a> or the plan.
    </Notice>
  ) : null;
}

export function Queue() {
  const { queue = '', tab = 'activity', group } = useParams();
  const url = path`/api/v1/resources/queues/${queue}`;
  const query = useSizedQuery<QueueDetail>(`${url}?limit=${listedPartitions}`, (q) => q.partitions.length);
  async function remove() {
    await api.delete(url);
    navigate(href('queues'));
    return 'Queue deleted';
  }
  return (
    <Page
      title={showName(queue)}
      parent={['Queues', 'queues']}
      actions={
        query.data && (
          <>
            <a class="button" href={href('messages', { queue })}>
              Browse messages
            </a>
            {can('admin') && (
              <>
                <Clear queue={queue} />
                <Opens label="Delete" kind="danger">
                  <ConfirmDialog title="Delete queue" name={queue} onSubmit={remove}>
                    This permanently deletes the queue with its messages, timers, dead letters and consumer positions.
                  </ConfirmDialog>
                </Opens>
              </>
            )}
            <PushButton label="Push message" initial={{ queue }} />
          </>
        )
      }
    >
      <Loaded query={query}>
        {(detail) => (
          <>
            <Segmented param="tab" value={tab} options={{ activity: 'Activity', jobs: 'Jobs', options: 'Options' }} />
            {tab === 'jobs' ? (
              <Jobs key={group} queue={queue} group={group} />
            ) : tab === 'options' ? (
              <Options queue={queue} options={detail.options} />
            ) : (
              <>
                <Expired queue={queue} />
                <Totals of={detail} />
                <QueueGroups queue={queue} />
                <BlockedPartitions queue={queue} />
                <div class="columns">
                  <Throughput queue={queue} />
                  <Backlog queue={queue} counts={detail.totals} createdAt={detail.createdAt} />
                </div>
                <QueueStorage queue={queue} />
                <Partitions detail={detail} />
              </>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Partitions({ detail: { name: queue, partitions, partitionCount = 0 } }: { detail: QueueDetail }) {
  const cut = partitionCount > partitions.length;
  return (
    <Card title="Partitions" about={cut ? `The first ${count(partitions.length)}, by name` : undefined}>
      <SearchTable<Partition>
        label="Partitions"
        rowId={(p) => p.id}
        rows={partitions}
        text={(p) => p.name}
        empty={<Empty title="No partitions yet">A partition is created by its first message.</Empty>}
        columns={[
          {
            title: 'Partition',
            value: (p) => p.name,
            cell: (p) => <a href={href('messages', { queue, partition: p.name })}>{showName(p.name)}</a>,
          },
          numeric('Pending', (p) => p.stats.pending),
          numeric('In flight', (p) => p.stats.processing),
          numeric('Dead letters', (p) => p.stats.deadLetter),
          numeric('Stored', (p) => p.stats.total),
          { title: 'Last push', value: (p) => p.newestMessage ?? '', cell: (p) => <Time at={p.newestMessage} /> },
          actions((p) => can('admin') && <Clear queue={queue} partition={p.name} />),
        ]}
      />
    </Card>
  );
}

function Clear({ queue, partition }: { queue: string; partition?: string }) {
  const what = partition ? 'partition' : 'queue';
  async function clear() {
    const result = await api.delete<{ deletedMessages: number; deletedDelayed?: number }>(
      withQuery(path`/api/v1/queues/${queue}/clear`, { partition }),
    );
    const delayed = result.deletedDelayed ? ` and ${plural(result.deletedDelayed, 'delayed job')}` : '';
    return `${plural(result.deletedMessages, 'message')}${delayed} deleted`;
  }
  return (
    <Opens label="Clear">
      <ConfirmDialog title={`Clear ${what}`} name={partition ?? queue} onSubmit={clear}>
        This permanently deletes all messages, delayed jobs, timers and dead letters of the {what}. The queue keeps its
        options.
      </ConfirmDialog>
    </Opens>
  );
}
