// Actions on all dead letters that match the list's filter. The API calls a bulk replay a redrive.
import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { errorWithheld, listJobs } from '../../api/job-list';
import type { JobFilter } from '../../api/jobs';
import { live, mapQuery, slow, useQuery } from '../../api/query';
import type { ErrorSignature, Redrive } from '../../api/queues';
import { can } from '../../api/session';
import { clip, count, plural, sentence } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, withQuery } from '../../lib/router';
import { noteTyping } from '../../lib/settled';
import { Confirm, ConfirmButton, Opens } from '../../ui/dialog';
import { AmountInput, Input, Select, Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { actions, numeric, Table } from '../../ui/table';
import { Meter, Status, Time } from '../../ui/values';
import { DestinationFields, readDestination } from './dead-letters';
import { nameFilter } from './job-actions';

const url = '/api/v1/dlq/redrive';
const recentShown = 3;

/** Offers the queue's kinds of error, the most common first. */
export function ErrorFilter({ queue, signature = '' }: JobFilter) {
  const query = useQuery<{ signatures: ErrorSignature[] }>(
    queue ? withQuery('/api/v1/analytics/dlq-signatures', { queue }) : null,
    slow,
  );
  if (query.data?.signatures.some((s) => s.signature === errorWithheld))
    return <Select name="signature" label="Error" options={{ '': 'Any (error texts are withheld)' }} initial="" />;
  const kinds = (query.data?.signatures ?? []).map(
    (s) => [s.signature, `${clip(s.signature)} (${count(s.count)} in the queue)`] as const,
  );
  const options = new Map([['', 'Any'], ...kinds.filter(([text]) => text)]);
  if (!options.has(signature)) options.set(signature, clip(signature));
  return <Select name="signature" label="Error" options={Object.fromEntries(options)} initial={signature} />;
}

/** The instant just after the newest match. Acting only up to it spares the jobs that die while a dialog is open. */
async function endOf(filter: JobFilter) {
  const failedAt = (await listJobs({ ...filter, state: 'dead', limit: 1 })).jobs[0]?.failedAt;
  return failedAt ? new Date(Date.parse(failedAt) + 1).toISOString() : undefined;
}

type Selection = JobFilter & { error?: string; limit?: number };

/** Counts a Selection, given as JSON, with a dry run. It returns the request that replays exactly those dead letters. */
async function countMatches(selection: string) {
  const { error, limit, ...shown } = JSON.parse(selection) as Selection;
  const { queue, consumerGroup, ...filter } = { ...shown, error, to: await endOf(shown) };
  const request = { queue, consumerGroup, filter, limit };
  const matched = filter.to ? (await api.post<Redrive>(url, { ...request, dryRun: true })).progress.matched : 0;
  return { request, matched };
}

function useMatches(selection: Selection) {
  const { data, error } = useQuery(JSON.stringify(selection), undefined, countMatches);
  const target = { ...nameFilter(selection), 'Error contains': selection.error };
  const count = { error, data: data && plural(data.matched, 'dead letter') };
  return [data?.request, { target, count, disabled: !data?.matched }] as const;
}

export const BulkActions = ({ filter }: { filter: JobFilter }) =>
  filter.queue ? (
    <>
      <Opens label="Replay all">
        <ReplayAll filter={filter} />
      </Opens>
      <Opens label="Delete all" kind="danger">
        <DeleteAll filter={filter} />
      </Opens>
    </>
  ) : (
    <a href={href('queues', { sort: 'Dead letters', order: 'desc' })}>Choose a queue to replay or delete all</a>
  );

function ReplayAll({ filter }: { filter: JobFilter }) {
  const [narrower, setNarrower] = useState<Selection>();
  const counted = useMatches({ ...filter, ...narrower });
  // A new count after a lost response would make the repeat another request.
  const [submitted, setSubmitted] = useState<typeof counted>();
  const [request, matches] = submitted ?? counted;
  function recount({ target }: Event) {
    const values = new Values((target as HTMLInputElement).form as HTMLFormElement);
    noteTyping();
    setSubmitted(undefined);
    try {
      setNarrower({ error: values.optional('error'), limit: values.number('limit') });
    } catch {
      // The field explains an invalid limit, and `start` refuses it.
    }
  }
  async function start(values: Values) {
    const options = {
      destination: await readDestination(values),
      rate: values.number('rate'),
      limit: values.number('limit'),
    };
    setSubmitted([request, matches]);
    await api.postOnce(url, { ...request, ...options });
    return 'Replay started';
  }
  return (
    <Confirm title="Replay all" {...matches} harmless onSubmit={start}>
      <p>
        Only the group that gave a job up receives its copy, unless you name another destination. You can stop the
        replay, but not undo it.
      </p>
      <div class="fields" onInput={recount}>
        {!filter.signature && <Input name="error" label="Error contains" placeholder="Anything" />}
        <AmountInput name="limit" label="At most" kind="count" min={1} placeholder="All" />
        <AmountInput name="rate" label="Messages per second" kind="count" min={1} placeholder="Default" />
      </div>
      <DestinationFields />
    </Confirm>
  );
}

function DeleteAll({ filter }: { filter: JobFilter }) {
  const [request, matches] = useMatches(filter);
  async function remove() {
    const target = withQuery('/api/v1/dlq', { ...filter, before: request?.filter.to });
    const { deleted, more } = await api.delete<{ deleted: number; more: boolean }>(target);
    if (more) throw new Error(`${plural(deleted, 'dead letter')} deleted, and more remain. Delete again to continue.`);
    return `${plural(deleted, 'dead letter')} deleted`;
  }
  return (
    <Confirm title="Delete all" {...matches} typed={filter.queue} onSubmit={remove}>
      <p>This permanently deletes these dead letters, on all pages of the list.</p>
    </Confirm>
  );
}

const shareDone = (p: Redrive['progress']) => (p.matched ? (p.moved + p.duplicate + p.failed + p.gone) / p.matched : 1);

async function stop({ id }: Redrive) {
  const { state } = await api.delete<Redrive>(url + path`/${id}`);
  if (state !== 'cancelled') throw new Error('The replay had already ended, so nothing was stopped.');
}

export function BulkReplays({ queue }: { queue?: string }) {
  const query = useQuery<{ redrives: Redrive[] }>(withQuery(url, { queue }), live);
  if (!query.error && !query.data?.redrives.length) return null;
  return (
    <Card title="Recent bulk replays">
      <Table<Redrive>
        label="Bulk replays"
        rowId={(r) => r.id}
        rows={mapQuery(query, ({ redrives }) => redrives.filter((r, i) => i < recentShown || r.state === 'running'))}
        columns={[
          { title: 'Queue', cell: (r) => showName(r.queue) },
          {
            title: 'State',
            kind: 'wrap',
            cell: (r) => <Status of={r.state} />,
            note: (r) => r.errorMessage && sentence(r.errorMessage),
          },
          {
            title: 'Progress',
            cell: (r) => <Meter label="Progress" share={shareDone(r.progress)} />,
            note: (r) => `${count(r.progress.moved)} of ${count(r.progress.matched)} replayed`,
          },
          numeric('Failed', (r) => r.progress.failed),
          { title: 'Started', cell: (r) => <Time at={r.createdAt} /> },
          actions(
            (r) =>
              can('admin') &&
              r.state === 'running' && (
                <ConfirmButton
                  label="Stop replay"
                  target={{ Queue: r.queue }}
                  count={plural(r.progress.matched - r.progress.moved, 'dead letter')}
                  harmless
                  run={() => stop(r)}
                  done="Replay stopped"
                >
                  Those already replayed stay in the queue. The rest remain dead letters.
                </ConfirmButton>
              ),
          ),
        ]}
      />
    </Card>
  );
}
