// Why a group is not advancing: its last poll and ack, and the messages that block its partitions.
import { live, mapQuery, useQuery } from '../../api/query';
import { groupLabel, type BlockedPartition, type Delivery, type Group, type Job } from '../../api/queues';
import { count, duration, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, withQuery } from '../../lib/router';
import { Card } from '../../ui/layout';
import { numeric, Table, type Column } from '../../ui/table';
import { Ago, Badge, Status, Time, TimeNote } from '../../ui/values';

export const GroupLink = ({ group, queue }: { group: string; queue: string }) => (
  <a href={href('groups/detail', { group, queue })}>{groupLabel(group)}</a>
);

export const jobsHref = (queue: string, group?: string, state?: string) =>
  href('queues/detail', { queue, group, state });

/** The offset is text, because `href` leaves out a zero. */
export const messageHref = (m: { partitionId: string; offset: number }) =>
  href('messages/detail', { partition: m.partitionId, offset: String(m.offset) });

/** The API's "completed" does not say that a job has succeeded, so it is shown as "finished", without a colour. */
export const shownState = (state: string) => (state === 'completed' ? 'finished' : state);

export const finishedHint =
  'It was acknowledged, skipped or dropped, or its dead letter was deleted. Which of these happened is not recorded.';

export const JobState = ({ of }: { of: string }) => (
  <span title={of === 'completed' ? finishedHint : undefined}>
    <Status of={shownState(of)} />
  </span>
);

export const CopyLink = ({ of: { replay } }: { of: Job }) =>
  replay?.copy ? <a href={messageHref(replay.copy)}>Its copy is {shownState(replay.copy.state)}</a> : null;

function stateOf(g: Group) {
  if (g.stopped) return 'stopped';
  if (g.pausedAt) return g.state;
  return g.blockedPartitions ? 'blocked' : g.failing ? 'failing' : g.state.replace('Lagging', 'behind');
}

function GroupState({ of }: { of: Group }) {
  return (
    <>
      <Status of={stateOf(of)} />
      {!!of.retrying && (
        <small>
          <a href={jobsHref(of.queue, of.name, 'retrying')}>{count(of.retrying)} retrying</a>
        </small>
      )}
      {of.kafka && (
        <small>
          Kafka: {plural(of.kafka.members, 'member')}
          {of.kafka.state !== 'Stable' && ', rebalancing'}
        </small>
      )}
    </>
  );
}

export const groupColumns: Column<Group>[] = [
  { title: 'State', value: stateOf, cell: (g) => <GroupState of={g} /> },
  numeric('Backlog', (g) => g.lagMessages),
  numeric('Backlog age', (g) => g.lagSeconds, duration),
  numeric('Leases', (g) => g.members),
  { title: 'Last poll', value: (g) => g.lastPollAt ?? '', cell: (g) => <Ago at={g.lastPollAt} /> },
  { title: 'Last ack', value: (g) => g.lastAckAt ?? '', cell: (g) => <Ago at={g.lastAckAt} /> },
];

function CrashSuspect() {
  return (
    <>
      <Badge tone="warn">Crash suspect</Badge>
      <small>waits for its turn after repeated lease expiries</small>
    </>
  );
}

export function NextAttempt({ of }: { of: Delivery }) {
  if (of.leaseExpiresAt)
    return (
      <>
        <Badge tone="info">Running</Badge>
        <TimeNote label="until" at={of.leaseExpiresAt} />
      </>
    );
  if (of.paused) return <Badge tone="warn">When the paused group is resumed</Badge>;
  if (of.retryAt) return <Time at={of.retryAt} />;
  if (of.suspect) return <CrashSuspect />;
  return <>{of.next ? 'With the next poll' : 'After earlier jobs'}</>;
}

export function LastError({ of }: { of: Delivery }) {
  if (of.lastError) return <span class="error-text">{of.lastError}</span>;
  const unanswered = of.deliveries > (of.leaseExpiresAt ? 1 : 0) && !of.failures;
  return <span class="muted">{unanswered ? 'None reported: its lease expired or was released' : '–'}</span>;
}

const blockedShown = 5;

/** Renders nothing while no partition is blocked. */
export function BlockedPartitions({ queue, group }: { queue: string; group?: string }) {
  const query = useQuery<{ partitions: BlockedPartition[]; total: number }>(
    withQuery('/api/v1/blocked-partitions', { queue, consumerGroup: group, limit: blockedShown }),
    live,
  );
  const total = query.data?.total ?? 0;
  if (!query.error && !total) return null;
  return (
    <Card
      title="Blocked partitions"
      about={
        total > blockedShown
          ? `The ${blockedShown} most attempted of ${count(total)} jobs that hold up their partitions`
          : 'Later jobs wait until this one is acknowledged or dead-lettered'
      }
    >
      <Table<BlockedPartition>
        label="Blocked partitions"
        rowId={(p) => [p.partitionId, p.consumerGroup]}
        rows={mapQuery(query, (list) => list.partitions)}
        columns={[
          {
            title: 'Job',
            cell: (b) => (
              <a href={messageHref(b)}>
                Offset {b.offset} in {showName(b.partition)}
              </a>
            ),
            note: (b) => !group && `for ${groupLabel(b.consumerGroup)}`,
          },
          numeric('Attempts', (b) => b.deliveries),
          { title: 'Last error', kind: 'wrap', cell: (b) => <LastError of={b} /> },
          { title: 'Next attempt', cell: (b) => <NextAttempt of={b} /> },
          numeric('Backlog', (b) => b.lagMessages),
        ]}
      />
    </Card>
  );
}
