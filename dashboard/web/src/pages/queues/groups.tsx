import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { mapQuery, useQuery, useSizedQuery } from '../../api/query';
import { groupLabel, groupName, listedPartitions, type Cursor, type Group } from '../../api/queues';
import { can } from '../../api/session';
import { ago, count, duration, plural, sum } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, navigate, useParams, withQuery } from '../../lib/router';
import { Confirm, ConfirmButton, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Input, Select } from '../../ui/form';
import { Card, CardPage, Page, Stat } from '../../ui/layout';
import { actions, numeric, SearchTable, Table, type Column } from '../../ui/table';
import { Badge, Status, Time } from '../../ui/values';
import { BlockedPartitions, groupColumns, GroupLink, jobsHref } from './delivery';
import { nameFilter } from './job-actions';
import { QueueLink } from './list';
import { PauseOrResume, ScrapeHelp } from './workers';

export const useGroups = () =>
  useSizedQuery<Group[]>('/api/v1/consumer-groups', (groups) => sum(groups, (g) => g.partitions));

const nameColumn: Column<Group> = {
  title: 'Group',
  value: (g) => g.name,
  cell: (g) => <GroupLink group={g.name} queue={g.queue} />,
};

const groupsShown = 10;

/** The groups of one queue, the furthest behind first. */
export function QueueGroups({ queue }: { queue: string }) {
  const query = useGroups();
  const groups = query.data?.filter((g) => g.queue === queue).sort((a, b) => b.lagMessages - a.lagMessages) ?? [];
  return (
    <Card
      title="Consumer groups"
      actions={groups.length > groupsShown && <a href={href('groups', { q: queue })}>All {count(groups.length)}</a>}
    >
      <Table<Group>
        label="Consumer groups"
        rowId={(g) => g.name}
        rows={mapQuery(query, () => groups.slice(0, groupsShown))}
        empty={<Notice>Nothing has polled this queue yet.</Notice>}
        columns={[nameColumn, ...groupColumns]}
      />
    </Card>
  );
}

export function Groups() {
  return (
    <CardPage title="Consumer groups" about="Each group reads a queue at its own pace." actions={<ScrapeHelp />}>
      <SearchTable<Group>
        label="Groups"
        rowId={(g) => [g.queue, g.name]}
        rows={useGroups()}
        text={(g) => `${groupLabel(g.name)} ${g.queue}`}
        empty={
          <Empty title="No consumer groups yet" guide="/docs/guides/consume">
            A group appears when it first polls a queue.
          </Empty>
        }
        columns={[
          nameColumn,
          { title: 'Queue', value: (g) => g.queue, cell: (g) => showName(g.queue) },
          ...groupColumns,
        ]}
      />
    </CardPage>
  );
}

type CursorsByQueue = Partial<Record<string, { partitions: Cursor[] }>>;

const cursorsUrl = (group: string, queue: string, limit = listedPartitions) =>
  withQuery(path`/api/v1/consumer-groups/${group}`, { queue, limit: String(limit) });

function describe(cursors: Cursor[]) {
  const backlog = sum(cursors, (c) => c.offsetLag);
  const atLeast = cursors.length === listedPartitions ? 'at least ' : '';
  return `A backlog of ${atLeast}${plural(backlog, 'job')} in ${plural(cursors.length, 'partition')}`;
}

export function GroupDetail() {
  const { group = '', queue = '' } = useParams();
  const cursorsOf = (queues: CursorsByQueue) => queues[queue]?.partitions ?? [];
  const query = useSizedQuery<CursorsByQueue>(cursorsUrl(group, queue), (queues) => cursorsOf(queues).length);
  const url = path`/api/v1/consumer-groups/${group}/queues/${queue}`;
  const summary = useGroups().data?.find((g) => g.name === group && g.queue === queue);
  const target = nameFilter({ queue, consumerGroup: group });
  return (
    <Page
      title={groupLabel(group)}
      parent={['Consumer groups', 'groups']}
      about={
        <>
          Reading <QueueLink queue={queue} /> · <a href={jobsHref(queue, group)}>See its jobs</a>
        </>
      }
      actions={
        can('admin') &&
        query.data && (
          <>
            <ConfirmButton
              label="Delete"
              title="Delete group"
              target={target}
              count={describe(cursorsOf(query.data))}
              typed={groupName(group)}
              run={() => api.delete(url).then(() => navigate(href('groups')))}
              done="Group deleted"
            >
              This deletes the group's positions in this queue. If its consumers poll again, they start as a new group.
            </ConfirmButton>
            {summary && (summary.pausedAt || !summary.kafka) && <PauseOrResume url={url} group={summary} />}
            <Opens label="Seek all partitions" kind="primary">
              <Seek url={url} group={group} queue={queue} cursors={cursorsOf(query.data)} />
            </Opens>
          </>
        )
      }
    >
      {summary?.pausedAt && (
        <Notice tone="warn">
          This group has been paused since <Time at={summary.pausedAt} />. It receives no messages from this queue.
        </Notice>
      )}
      <Loaded query={query}>
        {(queues) => <Cursors url={url} group={group} queue={queue} cursors={cursorsOf(queues)} />}
      </Loaded>
    </Page>
  );
}

function Cursors({ url, group, queue, cursors }: { url: string; group: string; queue: string; cursors: Cursor[] }) {
  const summary = useGroups().data?.find((g) => g.name === group && g.queue === queue);
  const since = (at?: string | null) => (at ? ago(at) : '–');
  if (!cursors.length)
    return (
      <Card>
        <Empty title="This group has no position in the queue" />
      </Card>
    );
  return (
    <>
      {summary?.stopped && (
        <Notice tone="bad">
          This group has stopped: no consumer has polled since <Time at={summary.lastPollAt} />.
        </Notice>
      )}
      {cursors.length === listedPartitions && (
        <Notice tone="warn">
          This page covers only the first {count(listedPartitions)} partitions, by name. The list of groups has the
          whole backlog.
        </Notice>
      )}
      <dl class="stats">
        <Stat label="Backlog" value={count(sum(cursors, (c) => c.offsetLag))} note="unfinished jobs" />
        <Stat
          label="Backlog age"
          value={duration(cursors.reduce((max, c) => Math.max(max, c.timeLagSeconds), 0))}
          note="of its oldest job"
        />
        <Stat
          label="Consumed"
          value={count(sum(cursors, (c) => c.totalConsumed))}
          note={`from ${plural(cursors.length, 'partition')}`}
        />
        <Stat label="Last poll" value={since(summary?.lastPollAt)} note="by any consumer" />
        <Stat label="Last ack" value={since(summary?.lastAckAt)} note="that made progress" />
      </dl>
      <BlockedPartitions queue={queue} group={group} />
      <Card>
        <SearchTable<Cursor>
          label="Partitions"
          rowId={(c) => c.partition}
          rows={cursors}
          text={(c) => c.partition}
          columns={[
            { title: 'Partition', value: (c) => c.partition, cell: (c) => showName(c.partition) },
            {
              title: 'State',
              cell: (c) =>
                c.retryAt ? (
                  <Badge tone="warn">
                    Retries at <Time at={c.retryAt} />
                  </Badge>
                ) : c.leases && c.leases > 1 ? (
                  <Badge tone="info">{c.leases} running</Badge>
                ) : (
                  <Status of={c.leaseActive ? 'running' : 'idle'} />
                ),
            },
            numeric('Consumed', (c) => c.totalConsumed),
            numeric('Backlog', (c) => c.offsetLag),
            numeric('Backlog age', (c) => c.timeLagSeconds, duration),
            actions((c) => (
              <Opens label="Seek" needs="admin">
                <Seek url={url} group={group} queue={queue} partition={c.partition} cursors={[c]} />
              </Opens>
            )),
          ]}
        />
      </Card>
    </>
  );
}

const effects: Record<string, string> = {
  time: 'The group skips earlier messages and receives all later ones, even those it has processed.',
  future:
    'This time is in the future. The group skips what is stored, and receives every message that is pushed from now on.',
  start: 'The group receives every stored message again.',
  end: 'The group skips every message it has not read yet.',
};

interface SeekPreview {
  backlog: number;
  partial: boolean;
  future: boolean;
}

interface SeekProps {
  /** Of the group on its queue. */
  url: string;
  group: string;
  queue: string;
  partition?: string;
  cursors: Cursor[];
}

const beforeAnyMessage = '2000-01-01T00:00:00Z';

function describeSeek({ backlog, partial }: SeekPreview, cursors: Cursor[]) {
  const now = count(sum(cursors, (c) => c.offsetLag));
  const nowAtLeast = cursors.length === listedPartitions ? 'at least ' : '';
  return `A backlog of ${partial ? 'at least ' : ''}${plural(backlog, 'job')} afterwards (now ${nowAtLeast}${now})`;
}

function Seek({ url, group, queue, partition, cursors }: SeekProps) {
  const [target, setTarget] = useState('time');
  const [typedTime, setTypedTime] = useState('');
  const timestamp = target === 'start' ? beforeAnyMessage : typedTime;
  const position = target === 'end' ? { toEnd: 'true' } : timestamp && { timestamp };
  const preview = useQuery<SeekPreview>(position ? withQuery(`${url}/seek-preview`, { ...position, partition }) : null);
  const future = preview.data?.future;
  async function seek() {
    // A seek would create a deleted group again.
    if (cursors.length && !(await api.get<CursorsByQueue>(cursorsUrl(group, queue, 1)))[queue])
      throw new Error('This group no longer reads the queue. Nothing was moved.');
    const body = target === 'end' || future ? { toEnd: true } : { timestamp };
    const moved = partition === undefined ? url : url + path`/partitions/${partition}`;
    const result = await api.post<{ partitionsUpdated?: number; updated?: boolean }>(`${moved}/seek`, body);
    return `Position moved in ${plural(result.partitionsUpdated ?? Number(result.updated), 'partition')}`;
  }
  return (
    <Confirm
      title="Seek"
      target={nameFilter({ queue, consumerGroup: group, partition })}
      count={position ? mapQuery(preview, (p) => describeSeek(p, cursors)) : 'Depends on the time'}
      once
      onSubmit={seek}
    >
      <Select
        name="target"
        label="Move to"
        options={{ time: 'A point in time', start: 'The oldest message', end: 'The end' }}
        onChange={(chosen) => {
          setTarget(chosen);
          setTypedTime('');
        }}
      />
      {target === 'time' && (
        <Input
          name="timestamp"
          label="Time"
          type="datetime-local"
          step={1}
          required
          hint="In your local time zone."
          onInput={(e) => setTypedTime(toInstant(e.currentTarget.value))}
        />
      )}
      <Notice tone="warn">{effects[future ? 'future' : target]}</Notice>
    </Confirm>
  );
}

/** Converts the value of a datetime-local field, and returns '' for an incomplete one. */
function toInstant(local: string) {
  const time = new Date(local);
  return Number.isNaN(time.getTime()) ? '' : time.toISOString();
}
