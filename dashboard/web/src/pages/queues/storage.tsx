// What holds a queue's storage, and the offer to delete its completed messages.
import { api } from '../../api/client';
import { configureQueue, getQueue } from '../../api/configure';
import { path } from '../../api/http';
import { mapQuery, slow, useQuery } from '../../api/query';
import { type QueueSummary } from '../../api/queues';
import { useRetentionRules } from '../../api/retention';
import { can } from '../../api/session';
import { bytes, duration } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, route } from '../../lib/router';
import { Confirm, FormDialog, Opens } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { numeric, Table } from '../../ui/table';
import { GroupLink } from './delivery';
import { previewRetention, withRetentionSwitch } from './retention-preview';

interface Holder {
  group: string;
  bytes: number;
  messages: number;
  partitions: number;
}

interface Storage {
  retainedBytes: number;
  completedBytes: number;
  deadLetterBytes: number;
  timerBytes: number;
  completedRetentionSeconds: number;
  heldBy: Holder[];
  partial: boolean;
}

const largestQueues = 3;

function SetRetention({ queue }: { queue: string }) {
  const { proposed, ceiling, loading } = useRetentionRules();
  async function review(values: Values) {
    const page = route.get();
    const opened = await getQueue(queue);
    const options = await withRetentionSwitch(queue, { completedRetentionSeconds: values.number('seconds') });
    const preview = await previewRetention(queue, options);
    if (route.get() !== page) return 'Retention was not changed';
    const save = () => configureQueue(queue, options, opened).then(() => 'Retention saved');
    return (
      <Confirm title="Save retention" target={{ Queue: queue }} count={preview.count} onSubmit={save}>
        {preview.warning}
      </Confirm>
    );
  }
  return (
    <FormDialog title={`Retention of ${showName(queue)}`} submit="Preview" disabled={loading} onSubmit={review}>
      <AmountInput
        name="seconds"
        label="Completed retention"
        kind="seconds"
        required
        min={1}
        max={ceiling}
        initial={proposed}
        hint="Deletes older messages that every group has finished. They cannot be read again."
      />
    </FormDialog>
  );
}

/** Nothing in such a queue is ever completed, so a completed retention would delete nothing. */
const isUnread = (s: Storage) => s.retainedBytes > 0 && !s.completedBytes && !s.heldBy.length;

const unreadAdvice =
  "that no consumer group reads, so consume or clear them. To let them expire, set “Retention” in the queue's options.";

function summarize(storage: Storage) {
  const { retainedBytes, completedBytes, completedRetentionSeconds, partial } = storage;
  return [
    isUnread(storage)
      ? `${bytes(retainedBytes)} that no consumer group reads.`
      : `${bytes(retainedBytes)}, of which about ${bytes(completedBytes)} is completed.`,
    completedRetentionSeconds
      ? `Completed messages are kept for ${duration(completedRetentionSeconds)}.`
      : 'Completed retention is off.',
    partial ? 'The queue is so large that these figures cover only a part of it.' : '',
  ].join(' ');
}

interface Props {
  queue: string;
  title?: string;
  /** The cluster is running out of storage. Otherwise a queue without a reader may just be waiting for its first. */
  filling?: boolean;
}

export function QueueStorage({ queue, title = 'Storage', filling }: Props) {
  const query = useQuery<Storage>(path`/api/v1/resources/queues/${queue}/storage`, slow);
  const storage = query.data;
  const needsExpiry = filling && storage && isUnread(storage);
  return (
    <Card
      title={title}
      about={storage && (needsExpiry ? `${bytes(storage.retainedBytes)} ${unreadAdvice}` : summarize(storage))}
      actions={
        storage &&
        (needsExpiry ? (
          can('admin') && (
            <a class="button" href={href('queues/detail', { queue, tab: 'options' })}>
              Open the queue's options
            </a>
          )
        ) : (
          <Opens label="Set retention" needs="admin">
            <SetRetention queue={queue} />
          </Opens>
        ))
      }
    >
      <Table<Holder>
        label={`${title} by group`}
        rowId={(h) => h.group}
        rows={mapQuery(query, (storage) => storage.heldBy)}
        empty=""
        columns={[
          { title: 'Held by group', cell: (h) => <GroupLink group={h.group} queue={queue} /> },
          numeric('Messages from its oldest unfinished one', (h) => h.messages),
          numeric('Partitions', (h) => h.partitions),
          numeric('Estimated size', (h) => h.bytes, bytes),
        ]}
      />
      {storage && <OtherHolders queue={queue} storage={storage} />}
    </Card>
  );
}

function OtherHolders({ queue, storage: { deadLetterBytes, timerBytes } }: { queue: string; storage: Storage }) {
  if (!deadLetterBytes && !timerBytes) return null;
  return (
    <footer>
      {deadLetterBytes > 0 && (
        <p>
          <a href={href('dead-letters', { queue })}>Dead letters</a> hold another {bytes(deadLetterBytes)} until you
          replay or delete them.
        </p>
      )}
      {timerBytes > 0 && (
        <p>
          <a href={href('queues/detail', { queue, tab: 'jobs', state: 'delayed' })}>Timers and delayed jobs</a> hold
          another {bytes(timerBytes)} until they are due or you cancel them.
        </p>
      )}
    </footer>
  );
}

function largestBy<T>(all: T[], amount: (item: T) => number) {
  return all
    .filter((item) => amount(item) > 0)
    .sort((a, b) => amount(b) - amount(a))
    .slice(0, largestQueues);
}

/** The list of queues has the size of messages, but only counts dead letters and timers, so the candidates are measured. */
async function fetchLargest(url: string, signal: AbortSignal) {
  const { queues } = await api.get<{ queues: QueueSummary[] }>(url, signal);
  const candidates = new Set([
    ...largestBy(queues, (q) => q.retainedBytes),
    ...largestBy(queues, (q) => q.messages.deadLetter),
    ...largestBy(queues, (q) => q.messages.delayed ?? 0),
  ]);
  const sized = await Promise.all(
    [...candidates].map(async ({ name }) => {
      const s = await api.get<Storage>(path`/api/v1/resources/queues/${name}/storage`, signal);
      return { name, total: s.retainedBytes + s.deadLetterBytes + s.timerBytes };
    }),
  );
  return largestBy(sized, (q) => q.total);
}

export function LargestQueues({ filling }: Pick<Props, 'filling'>) {
  return (
    <Loaded query={useQuery('/api/v1/resources/queues', slow, fetchLargest)}>
      {(queues) =>
        queues.map(({ name }) => (
          <QueueStorage key={name} queue={name} title={`Storage of ${showName(name)}`} filling={filling} />
        ))
      }
    </Loaded>
  );
}
