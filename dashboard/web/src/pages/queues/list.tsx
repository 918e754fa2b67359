import { api } from '../../api/client';
import { invalid } from '../../api/http';
import { useSizedQuery } from '../../api/query';
import type { QueueSummary } from '../../api/queues';
import { can } from '../../api/session';
import { bytes } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, navigate } from '../../lib/router';
import { FormDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { Input, type Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { numeric, SearchTable } from '../../ui/table';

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

export function Queues() {
  const query = useQueues();
  return (
    <Page
      title="Queues"
      about="Messages are delivered in order within each partition of a queue."
      actions={
        can('admin') &&
        query.data && (
          <Opens label="New queue" kind="create">
            <NewQueue existing={query.data.queues} />
          </Opens>
        )
      }
    >
      <Card>
        <Loaded query={query}>
          {({ queues }) => (
            <SearchTable<QueueSummary>
              label="Queues"
              rows={queues}
              text={(q) => `${q.name} ${q.namespace} ${q.task}`}
              empty={<NoQueues />}
              columns={[
                { title: 'Queue', value: (q) => q.name, cell: (q) => <QueueLink queue={q.name} /> },
                { title: 'Namespace', value: (q) => q.namespace, cell: (q) => showName(q.namespace) || '–' },
                numeric('Partitions', (q) => q.partitions),
                numeric('Pending', (q) => q.messages.pending),
                numeric('In flight', (q) => q.messages.processing),
                numeric('Stored', (q) => q.messages.total),
                numeric('Size', (q) => q.retainedBytes, bytes),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function NewQueue({ existing }: { existing: QueueSummary[] }) {
  async function create(values: Values) {
    const queue = values.text('queue');
    if (existing.some((q) => q.name === queue)) throw invalid('queue', 'A queue with this name already exists.');
    await api.post('/api/v1/configure', { queue, mode: 'merge', options: {} });
    navigate(href('queues/detail', { queue }));
    return 'Queue created';
  }
  return (
    <FormDialog title="New queue" submit="Create queue" onSubmit={create}>
      <Input
        name="queue"
        label="Name"
        required
        hint="The queue starts with default options, which you can change at any time."
      />
    </FormDialog>
  );
}
