import { api } from '../../api/client';
import { path } from '../../api/http';
import { mapQuery, useSizedQuery } from '../../api/query';
import { groupLabel } from '../../api/queues';
import { fields, saveShown } from '../../api/save';
import { can } from '../../api/session';
import { bytes, count, plural, sentence } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, navigate, useParams } from '../../lib/router';
import { Confirm, ConfirmButton, FormButton, Opens } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { AmountInput, Input, Select, type Values } from '../../ui/form';
import { Card, CardPage, Page, Stat } from '../../ui/layout';
import { actions, linked, numeric, SearchTable } from '../../ui/table';
import { Badge } from '../../ui/values';

const listURL = '/api/v1/ephemeral/queues';

const numericOptions = [
  ['maxLength', 'Maximum messages', 'count'],
  ['maxBytes', 'Maximum size', 'bytes'],
  ['ttlSeconds', 'Time to live', 'seconds'],
  ['leaseSeconds', 'Lease time', 'seconds'],
  ['retryLimit', 'Maximum deliveries', 'count'],
] as const;

interface Queue {
  queue: string;
  tier: string;
  depth: number;
  bytes: number;
  groups: number;
  drops: { bounds: number; ttl: number; retry: number };
  options: Record<(typeof numericOptions)[number][0], number> & { policy: string };
}

interface Depth {
  pending: number;
  bytes: number;
  partitions: { partition: string; pending: number; bytes: number }[];
  groups: { group: string; pending: number; skipped: number }[];
}

export function EphemeralQueues() {
  const query = useSizedQuery<{ queues: Queue[] }>(listURL, (r) => r.queues.length);
  return (
    <CardPage
      title="Ephemeral queues"
      about="Held in a broker's memory. Their messages are lost when it stops."
      actions={<Configure />}
    >
      <SearchTable<Queue>
        label="Ephemeral queues"
        rowId={(q) => q.queue}
        rows={mapQuery(query, (list) => list.queues)}
        text={(q) => q.queue}
        empty={
          <Empty title="No ephemeral queues yet" guide="/docs/guides/ephemeral">
            The first push or pop creates one.
          </Empty>
        }
        columns={[
          linked('Queue', 'queue', ({ queue }) => href('ephemeral/detail', { queue })),
          { title: 'Tier', value: (q) => q.tier, cell: (q) => <Badge>{sentence(q.tier)}</Badge> },
          numeric('Messages', (q) => q.depth),
          numeric('Size', (q) => q.bytes, bytes),
          numeric('Groups', (q) => q.groups),
          numeric('Evicted', (q) => q.drops.bounds),
          numeric('Expired', (q) => q.drops.ttl),
          numeric('Failed', (q) => q.drops.retry),
          actions((q) => <Configure existing={q} />),
        ]}
      />
    </CardPage>
  );
}

function Configure({ existing }: { existing?: Queue }) {
  async function save(values: Values) {
    const queue = existing?.queue ?? values.text('queue');
    const numbers = Object.fromEntries(numericOptions.map(([name]) => [name, values.number(name) ?? 'default']));
    const options = { ...numbers, policy: values.text('policy') };
    await saveShown<Queue, unknown>({
      url: listURL + path`/${queue}`,
      read: async () => (await api.get<{ queues: Queue[] }>(listURL)).queues.find((q) => q.queue === queue),
      opened: existing,
      shown: (q) => fields(...Object.keys(options))(q.options),
      nameField: 'queue',
      write: (expect) => api.post('/api/v1/ephemeral/configure', { queue, options, expect }),
    });
    return 'Options saved';
  }
  return (
    <FormButton
      label={existing ? 'Configure' : 'Declare queue'}
      kind={existing ? undefined : 'primary'}
      needs="admin"
      title={existing ? `Configure ${showName(existing.queue)}` : 'Declare queue'}
      onSubmit={save}
    >
      {!existing && <Input name="queue" label="Name" required />}
      <Select
        name="policy"
        label="When full"
        initial={existing?.options.policy}
        options={{ reject: 'Reject pushes', dropOldest: 'Drop the oldest messages' }}
      />
      {numericOptions.map(([name, label, kind]) => (
        <AmountInput
          key={name}
          name={name}
          label={label}
          kind={kind}
          min={name === 'ttlSeconds' ? 0 : 1}
          placeholder="Default"
          initial={existing?.options[name]}
        />
      ))}
    </FormButton>
  );
}

export function EphemeralDetail() {
  const { queue = '' } = useParams();
  const query = useSizedQuery<Depth>(path`/api/v1/ephemeral/queues/${queue}/depth`, (d) => d.partitions.length);
  async function reset() {
    const { dropped } = await api.post<{ dropped: number }>('/api/v1/ephemeral/reset', { queue });
    return `Dropped ${plural(dropped, 'message')}`;
  }
  const remove = () => api.delete(path`/api/v1/ephemeral/queue/${queue}`).then(() => navigate(href('ephemeral')));
  const backlog = query.data && `A backlog of ${plural(query.data.pending, 'message')}`;
  const subject = { target: { Queue: queue }, typed: queue };
  const buttons = backlog && (
    <>
      <Opens label="Clear">
        <Confirm title="Clear queue" {...subject} count={backlog} once onSubmit={reset}>
          <p>This drops all messages. Groups and options stay.</p>
        </Confirm>
      </Opens>
      <ConfirmButton label="Delete" title="Delete queue" {...subject} count={backlog} run={remove} done="Queue deleted">
        This deletes the queue with its messages, groups and options.
      </ConfirmButton>
    </>
  );
  return (
    <Page title={showName(queue)} parent={['Ephemeral queues', 'ephemeral']} actions={can('admin') && buttons}>
      <Loaded query={query}>{(depth) => <Backlog depth={depth} />}</Loaded>
    </Page>
  );
}

function Backlog({ depth }: { depth: Depth }) {
  return (
    <>
      <dl class="stats">
        <Stat label="Backlog" value={count(depth.pending)} note="for the group furthest behind" />
        <Stat label="Size" value={bytes(depth.bytes)} note={`in ${plural(depth.partitions.length, 'partition')}`} />
      </dl>
      <Card>
        <SearchTable<Depth['groups'][number]>
          label="Groups"
          rowId={(g) => g.group}
          rows={depth.groups}
          text={(g) => groupLabel(g.group)}
          empty={<Empty title="No group has polled this queue" />}
          columns={[
            { title: 'Group', value: (g) => g.group, cell: (g) => groupLabel(g.group) },
            numeric('Backlog', (g) => g.pending),
            numeric('Skipped', (g) => g.skipped),
          ]}
        />
      </Card>
      <Card>
        <SearchTable<Depth['partitions'][number]>
          label="Partitions"
          rowId={(p) => p.partition}
          rows={depth.partitions}
          text={(p) => p.partition}
          empty={<Empty title="The queue is empty" />}
          columns={[
            { title: 'Partition', value: (p) => p.partition, cell: (p) => showName(p.partition) },
            numeric('Backlog', (p) => p.pending),
            numeric('Size', (p) => p.bytes, bytes),
          ]}
        />
      </Card>
    </>
  );
}
