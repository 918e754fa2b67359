import { api } from '../../api/client';
import { configureQueue } from '../../api/configure';
import { mapQuery, slow, useQuery, useSizedQuery } from '../../api/query';
import type { QueueSummary } from '../../api/queues';
import { useRetentionRules } from '../../api/retention';
import { can } from '../../api/session';
import { bytes, count, duration } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, navigate, withQuery } from '../../lib/router';
import { FormDialog, Opens } from '../../ui/dialog';
import { Empty } from '../../ui/feedback';
import { AmountInput, Checkbox, Input, type Values } from '../../ui/form';
import { CardPage } from '../../ui/layout';
import { numeric, SearchTable, type Column } from '../../ui/table';

export const QueueLink = ({ queue }: { queue: string }) => (
  <a href={href('queues/detail', { queue })} title={showName(queue)}>
    {showName(queue)}
  </a>
);

export const useQueues = () =>
  useSizedQuery<{ queues: QueueSummary[] }>('/api/v1/resources/queues', (list) => list.queues.length);

export const NoQueues = () => (
  <Empty title="No queues yet">
    A queue is created by its first message. <a href={href('start')}>Send one</a>.
  </Empty>
);

interface Load {
  queueName: string;
  pushPerSecond: number;
  popPerSecond: number;
}

const busiestQueues = 1000;

/** Loads the traffic of the last minute that the brokers have written. */
async function loadRates(url: string, signal: AbortSignal) {
  const end = Math.floor((Date.now() - 5000) / 60_000) * 60_000;
  const range = { from: end - 60_000, to: end, limit: busiestQueues };
  const { queues } = await api.get<{ queues: Load[] }>(withQuery(url, range), signal);
  return new Map(queues.map((load) => [load.queueName, load]));
}

export function Queues() {
  const query = useQueues();
  const rates = useQuery('/api/v1/analytics/workload', slow, loadRates);
  /** A queue that is missing from a complete list was idle. Otherwise its rate is unknown, which sorts last. */
  const absent = rates.data && !rates.error && rates.data.size < busiestQueues ? 0 : -1;
  const rate = (title: string, of: 'pushPerSecond' | 'popPerSecond'): Column<QueueSummary> =>
    numeric(
      title,
      (q) => (rates.error ? -1 : (rates.data?.get(q.name)?.[of] ?? absent)),
      (n) => (n < 0 ? '–' : n > 0 && n < 0.1 ? '<0.1' : count(n)),
    );
  return (
    <CardPage
      title="Queues"
      about="Open a queue to see its jobs, groups and options. Rates are those of the last full minute."
      actions={
        <>
          <a class="button" href={href('messages')}>
            Search jobs
          </a>
          {can('admin') && query.data && (
            <Opens label="New queue" kind="create">
              <NewQueue />
            </Opens>
          )}
        </>
      }
    >
      <SearchTable<QueueSummary>
        label="Queues"
        rowId={(q) => q.name}
        rows={mapQuery(query, (list) => list.queues)}
        text={(q) => `${q.name} ${q.namespace} ${q.task}`}
        empty={<NoQueues />}
        columns={[
          {
            title: 'Queue',
            value: (q) => q.name,
            cell: (q) => <QueueLink queue={q.name} />,
            note: (q) => q.namespace && showName(q.namespace),
          },
          rate('Pushed/s', 'pushPerSecond'),
          rate('Delivered/s', 'popPerSecond'),
          numeric('Backlog', (q) => q.messages.pending),
          numeric('Running', (q) => q.messages.processing),
          {
            ...numeric('Dead letters', (q) => q.messages.deadLetter),
            cell: ({ name, messages: { deadLetter } }) =>
              deadLetter ? <a href={href('dead-letters', { queue: name })}>{count(deadLetter)}</a> : deadLetter,
          },
          numeric(
            'Delayed',
            (q) => q.messages.delayed ?? -1,
            (n) => (n < 0 ? '–' : count(n)),
          ),
          numeric('Partitions', (q) => q.partitions),
          numeric('Stored', (q) => q.messages.total),
          numeric('Size', (q) => q.retainedBytes, bytes),
        ]}
      />
    </CardPage>
  );
}

function NewQueue() {
  const { proposed: seconds, required } = useRetentionRules();
  async function create(values: Values) {
    const queue = values.text('queue');
    const deletesCompleted = values.has('retention');
    const options = {
      unordered: values.has('unordered'),
      retentionEnabled: deletesCompleted || !!required,
      retentionSeconds: values.number('retentionSeconds'),
      completedRetentionSeconds: deletesCompleted ? seconds : 0,
    };
    await configureQueue(queue, options);
    navigate(href('queues/detail', { queue }));
    return 'Queue created';
  }
  return (
    <FormDialog title="New queue" submit="Create queue" onSubmit={create}>
      <Input
        name="queue"
        label="Name"
        required
        hint="The other options start with their defaults, and you can change them at any time."
      />
      <Checkbox
        name="unordered"
        label="Unordered"
        hint="For independent jobs, which run in parallel. This is permanent."
      />
      {required && (
        <AmountInput
          name="retentionSeconds"
          label="Retention"
          kind="seconds"
          required
          min={1}
          max={required}
          initial={required}
          hint={`Deletes older messages, read or not. Your plan requires one of at most ${duration(required)}.`}
        />
      )}
      {seconds > 0 && (
        <Checkbox
          name="retention"
          label="Delete completed messages"
          initial
          hint={`After ${duration(seconds)}, once every group has finished them. Otherwise they stay and count as storage.`}
        />
      )}
    </FormDialog>
  );
}
