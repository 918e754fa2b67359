import { useEffect, useRef } from 'preact/hooks';
import { api } from '../../api/client';
import { invalid, path } from '../../api/http';
import { live, refresh, useQuery } from '../../api/query';
import type { Redrive } from '../../api/queues';
import { can } from '../../api/session';
import { count, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { withQuery } from '../../lib/router';
import { Action, FormDialog } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, Input, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { actions, numeric, Table } from '../../ui/table';
import { Meter, Status, Time } from '../../ui/values';

const url = '/api/v1/dlq/redrive';
const recentShown = 3;

export const DestinationFields = () => (
  <div class="fields">
    <Input name="toQueue" label="Destination queue" placeholder="The original" />
    <Input name="toPartition" label="Destination partition" placeholder="The original" />
  </div>
);

export function readDestination(values: Values) {
  const [queue, partition] = [values.text('toQueue'), values.text('toPartition')];
  if (!queue !== !partition)
    throw invalid(queue ? 'toPartition' : 'toQueue', 'A destination needs both a queue and a partition.');
  return queue ? { queue, partition } : undefined;
}

interface RedriveRequest {
  queue: string;
  consumerGroup?: string;
  filter: { partition?: string; error?: string; signature?: string };
  destination?: { queue: string };
  rate?: number;
  limit?: number;
}

/** Counts the matching dead letters with a dry run, and returns the dialog that asks before moving them. */
export async function previewRedrive(request: RedriveRequest) {
  const { destination, filter } = request;
  const { progress } = await api.post<Redrive>(url, { ...request, dryRun: true });
  if (!progress.matched) throw new Error('No dead letters match.');
  return (
    <FormDialog
      title={`Redrive ${plural(progress.matched, 'dead letter')}?`}
      submit="Start redrive"
      onSubmit={() => api.post(url, request).then(() => 'Redrive started')}
    >
      {filter.signature && (
        <p>
          With the error <code>{filter.signature}</code>
        </p>
      )}
      <p>
        They move to <strong>{showName(destination?.queue ?? request.queue)}</strong>, where every consumer group
        receives them. You can stop a redrive, but not undo it.
      </p>
    </FormDialog>
  );
}

export function StartRedrive(initial: Partial<Record<'queue' | 'consumerGroup' | 'partition' | 'signature', string>>) {
  const { signature } = initial;
  const preview = (values: Values) =>
    previewRedrive({
      queue: values.text('queue'),
      consumerGroup: values.optional('consumerGroup'),
      filter: { partition: values.optional('partition'), error: values.optional('error'), signature },
      destination: readDestination(values),
      rate: values.number('rate'),
      limit: values.number('limit'),
    });
  return (
    <FormDialog title="Redrive dead letters" submit="Preview" onSubmit={preview}>
      <Input name="queue" label="Queue" required initial={initial.queue} />
      <div class="fields">
        <Input name="consumerGroup" label="Consumer group" placeholder="All" initial={initial.consumerGroup} />
        <Input name="partition" label="Partition" placeholder="All" initial={initial.partition} />
        {!signature && <Input name="error" label="Error contains" placeholder="Anything" />}
        <AmountInput name="rate" label="Messages per second" kind="count" min={1} placeholder="Default" />
        <AmountInput name="limit" label="At most" kind="count" min={1} placeholder="All" />
      </div>
      <DestinationFields />
      {signature && (
        <p>
          Only those with the error <code>{signature}</code>
        </p>
      )}
    </FormDialog>
  );
}

export function Redrives({ queue }: { queue?: string }) {
  const query = useQuery<{ redrives: Redrive[] }>(withQuery(url, { queue }), live);

  // The list of dead letters is not polled, so reload it when a redrive ends.
  const ended = query.data?.redrives
    .filter((r) => r.state !== 'running')
    .map((r) => r.id)
    .join();
  const before = useRef(ended);
  useEffect(() => {
    if (before.current !== undefined && ended) refresh();
    before.current = ended;
  }, [ended]);

  if (!query.error && !query.data?.redrives.length) return null;
  return (
    <Card title="Recent redrives">
      <Loaded query={query}>
        {({ redrives }) => (
          <Table<Redrive>
            label="Redrives"
            rowId={(r) => r.id}
            rows={redrives.filter((r, i) => i < recentShown || r.state === 'running')}
            columns={[
              { title: 'Queue', cell: (r) => showName(r.queue) },
              {
                title: 'State',
                kind: 'wrap',
                cell: (r) => (
                  <>
                    <Status of={r.state} />
                    <small>{r.errorMessage}</small>
                  </>
                ),
              },
              {
                title: 'Progress',
                cell: ({ progress: p }) => (
                  <>
                    <Meter
                      label="Progress"
                      share={p.matched ? (p.moved + p.duplicate + p.failed + p.gone) / p.matched : 1}
                    />
                    <small>
                      {count(p.moved)} of {count(p.matched)} moved
                    </small>
                  </>
                ),
              },
              numeric('Failed', (r) => r.progress.failed),
              { title: 'Started', cell: (r) => <Time at={r.createdAt} /> },
              actions(
                (r) =>
                  can('admin') &&
                  r.state === 'running' && (
                    <Action label="Stop redrive" run={() => api.delete(url + path`/${r.id}`)} done="Redrive stopped">
                      Messages already moved stay in the queue. The rest remain dead letters.
                    </Action>
                  ),
              ),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
