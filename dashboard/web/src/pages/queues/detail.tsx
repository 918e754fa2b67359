import { api } from '../../api/client';
import { path } from '../../api/http';
import { countsUrl, showCount, type JobPage } from '../../api/jobs';
import { slow, useQuery, useSizedQuery } from '../../api/query';
import { listedPartitions, type Counts, type Partition, type QueueDetail } from '../../api/queues';
import { listSchedules } from '../../api/schedules';
import { standalone } from '../../api/session';
import { bytes, count, plural } from '../../lib/format';
import { showName, showNames } from '../../lib/names';
import { href, navigate, useParams, withQuery } from '../../lib/router';
import { Confirm, Opens } from '../../ui/dialog';
import { Empty, Failure, Loaded, Notice } from '../../ui/feedback';
import { Card, Page, Segmented, Stat } from '../../ui/layout';
import { actions, linked, numeric, SearchTable } from '../../ui/table';
import { Time } from '../../ui/values';
import { Backlog, Throughput } from './charts';
import { BlockedPartitions } from './delivery';
import { QueueGroups } from './groups';
import { QueueJobs } from './jobs';
import { Options } from './options';
import { PushButton } from './push';
import { QueueStorage } from './storage';

function Totals({ of: detail }: { of: QueueDetail }) {
  const { pending, processing, deadLetter, total } = detail.totals;
  const partitions = plural(detail.partitionCount, 'partition');
  return (
    <dl class="stats">
      <Stat label="Backlog" value={count(pending)} note="unfinished jobs" />
      <Stat label="Running" value={count(processing)} note="leased to workers" />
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

function CleanupPolicy({ of: { options } }: { of: QueueDetail }) {
  return options.cleanupPolicy ? (
    <Notice>
      This Kafka topic has <code>cleanup.policy={options.cleanupPolicy}</code>. Old values of a key are not removed, and
      count as storage.{' '}
      {options.cleanupPolicy === 'compact' ? 'It cannot have a retention.' : 'Only its retention deletes them.'}
    </Notice>
  ) : null;
}

export function Queue() {
  // Released links to the charts and partitions name no tab.
  const { queue = '', minutes, sort, offset, tab = (minutes ?? sort ?? offset) ? 'activity' : 'jobs' } = useParams();
  const url = path`/api/v1/resources/queues/${queue}`;
  const query = useSizedQuery<QueueDetail>(`${url}?limit=${listedPartitions}`, (q) => q.partitions.length);
  return (
    <Page
      title={showName(queue)}
      parent={['Queues', 'queues']}
      actions={
        query.data && (
          <>
            <Opens label="Clear" needs="admin">
              <Remove queue={queue} counts={query.data.totals} />
            </Opens>
            <Opens label="Delete" kind="danger" needs="admin">
              <Remove queue={queue} counts={query.data.totals} entirely />
            </Opens>
            <PushButton label="Push message" initial={{ queue }} />
          </>
        )
      }
    >
      <Loaded query={query}>
        {(detail) => (
          <>
            <Segmented
              param="tab"
              value={tab}
              options={{ jobs: 'Jobs', activity: 'Activity', options: 'Options' }}
              link={(params) => href('queues/detail', { queue, ...params })}
            />
            <Expired queue={queue} />
            <CleanupPolicy of={detail} />
            {tab === 'jobs' ? (
              <QueueJobs of={detail} />
            ) : tab === 'options' ? (
              <Options detail={detail} />
            ) : (
              <>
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

function Partitions({ detail: { name: queue, partitions, partitionCount } }: { detail: QueueDetail }) {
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
          linked('Partition', 'name', (p) => href('queues/detail', { queue, partition: p.name, state: 'all' })),
          numeric('Backlog', (p) => p.stats.pending),
          numeric('Running', (p) => p.stats.processing),
          numeric('Dead letters', (p) => p.stats.deadLetter),
          numeric('Stored', (p) => p.stats.total),
          { title: 'Last push', value: (p) => p.newestMessage ?? '', cell: (p) => <Time at={p.newestMessage} /> },
          actions((p) => (
            <Opens label="Clear" needs="admin">
              <Remove queue={queue} partition={p.name} counts={p.stats} />
            </Opens>
          )),
        ]}
      />
    </Card>
  );
}

interface RemoveProps {
  queue: string;
  partition?: string;
  counts: Counts;
  /** Deletes the queue instead of clearing it. */
  entirely?: boolean;
}

function Remove({ queue, partition, counts: { total, deadLetter }, entirely }: RemoveProps) {
  const { data, error } = useQuery<JobPage>(countsUrl({ queue, partition }));
  const amount =
    data &&
    `${plural(total, 'message')}, ${plural(deadLetter, 'dead letter')}, ${showCount('delayed', data.counts)} delayed`;
  const asksSchedules = !!entirely && !standalone;
  const schedules = useQuery(asksSchedules ? '/api/v1/schedules' : null, undefined, listSchedules);
  const pushing = schedules.data?.filter((s) => s.queue === queue).map((s) => s.name) ?? [];
  async function remove() {
    await api.delete(path`/api/v1/resources/queues/${queue}`);
    navigate(href('queues'));
    return 'Queue deleted';
  }
  async function clear() {
    const result = await api.delete<{ deletedMessages: number; deletedDelayed?: number }>(
      withQuery(path`/api/v1/queues/${queue}/clear`, { partition }),
    );
    const delayed = result.deletedDelayed ? ` and ${plural(result.deletedDelayed, 'delayed job')}` : '';
    return `${plural(result.deletedMessages, 'message')}${delayed} deleted`;
  }
  return (
    <Confirm
      title={`${entirely ? 'Delete' : 'Clear'} ${partition ? 'partition' : 'queue'}`}
      target={{ Queue: queue, Partition: partition }}
      count={{ error, data: amount }}
      typed={partition ?? queue}
      disabled={asksSchedules && !schedules.data && !schedules.error}
      once={!entirely}
      onSubmit={entirely ? remove : clear}
    >
      <p>
        This permanently deletes all its messages, delayed jobs, timers and dead letters, for every group and whatever
        the list's filters.{' '}
        {entirely ? 'Its options and consumer positions are deleted too.' : 'The queue keeps its options.'}
      </p>
      {schedules.error && <Failure error={schedules.error}>Schedules that push to it could not be listed.</Failure>}
      {pushing.length > 0 && (
        <Notice tone="warn" action={<a href={href('schedules')}>Open the schedules</a>}>
          The next push of {pushing.length === 1 ? 'the schedule' : 'any of the schedules'} {showNames(pushing)} creates
          this queue again, with default options. To prevent that, delete or change{' '}
          {pushing.length === 1 ? 'it' : 'them'} first.
        </Notice>
      )}
    </Confirm>
  );
}
