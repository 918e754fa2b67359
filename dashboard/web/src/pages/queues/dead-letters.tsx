import { CircleCheck, SearchX } from 'lucide-preact';
import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import { path, toApiError } from '../../api/http';
import { useQuery } from '../../api/query';
import {
  groupLabel,
  withDeadLetters,
  type DeadLetter,
  type ErrorSignature,
  type MessagePage,
  type QueueSummary,
} from '../../api/queues';
import { can } from '../../api/session';
import { count, plural, sentence } from '../../lib/format';
import { showName } from '../../lib/names';
import { here, href, useParams, withQuery } from '../../lib/router';
import { ConfirmDialog, Dialog, openDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice, toast } from '../../ui/feedback';
import { Filters, Input } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { actions, CursorPages, numeric, Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { PayloadView, previewBytes, TaskPreview } from './messages';
import { previewRedrive, Redrives, StartRedrive } from './redrive';
import { forEachLetter, Replay, ReplayButton, theseLetters } from './replay';
import { Unmatched } from './unmatched';

const rowsShown = 5;

export function DeadLetters() {
  const { queue, consumerGroup, partition, signature } = useParams();
  const filter = { queue, consumerGroup, partition, signature };
  const url = withQuery('/api/v1/dlq', filter);
  async function purge() {
    const { deleted, more } = await api.delete<{ deleted: number; more: boolean }>(url);
    if (more) throw new Error(`${plural(deleted, 'dead letter')} deleted, and more remain. Purge again to continue.`);
    return `${plural(deleted, 'dead letter')} deleted`;
  }
  const empty =
    consumerGroup || signature ? (
      <Empty icon={SearchX} title="No dead letters match these filters">
        <a href={href('dead-letters', { queue })}>Show all{queue && ` of ${showName(queue)}`}</a>
      </Empty>
    ) : (
      <Empty icon={CircleCheck} title={`No dead letters${queue ? ` in ${showName(queue)}` : ''}`} />
    );
  return (
    <Page
      title="Dead letters"
      about="Messages that a consumer group gave up on."
      actions={
        can('admin') && (
          <>
            {queue && (
              <Opens label="Purge" kind="danger">
                <ConfirmDialog title="Purge dead letters" name={queue} onSubmit={purge}>
                  This permanently deletes every dead letter that matches the filters, on all pages.
                </ConfirmDialog>
              </Opens>
            )}
            <Opens label="Redrive" kind="primary">
              <StartRedrive {...filter} />
            </Opens>
          </>
        )
      }
    >
      <Redrives queue={queue} />
      {queue ? <CommonErrors queue={queue} /> : <AffectedQueues />}
      <Card>
        <Filters>
          <Input name="queue" label="Queue" placeholder="All" initial={queue} />
          <Input name="consumerGroup" label="Consumer group" placeholder="All" initial={consumerGroup} />
          <Input name="partition" label="Partition" placeholder="All" initial={partition} />
        </Filters>
        {signature && (
          <Notice action={<a href={here({ signature: null })}>Show all errors</a>}>
            Only the error <code>{signature}</code>
          </Notice>
        )}
        <CursorPages<MessagePage<DeadLetter>>
          url={withQuery(url, { preview: previewBytes })}
          next={(page) => page.nextCursor}
        >
          {({ messages }) => (messages.length ? <Letters rows={messages} /> : <Unmatched>{empty}</Unmatched>)}
        </CursorPages>
      </Card>
    </Page>
  );
}

function Letters({ rows }: { rows: DeadLetter[] }) {
  const [ids, setIds] = useState<string[]>([]);
  const selected = rows.filter((d) => ids.includes(d.id));
  const admin = can('admin');
  return (
    <>
      {admin && (
        <div class="toolbar selection">
          <label class="selectable">
            <input
              type="checkbox"
              aria-label="Select all on this page"
              checked={selected.length === rows.length}
              indeterminate={selected.length > 0 && selected.length < rows.length}
              onChange={(e) => setIds(e.currentTarget.checked ? rows.map((d) => d.id) : [])}
            />
            {selected.length ? `${count(selected.length)} selected` : 'Select all on this page'}
          </label>
          {selected.length > 0 && (
            <>
              <Opens label="Replay selected">
                <Replay letters={selected} />
              </Opens>
              <Delete label="Delete selected" letters={selected} />
            </>
          )}
        </div>
      )}
      <Table<DeadLetter>
        label="Dead letters"
        rowId={(d) => d.id}
        rows={rows}
        columns={[
          {
            title: 'Transaction ID',
            cell: (d) => (
              <div class="selectable">
                {admin && (
                  <input
                    type="checkbox"
                    aria-label={`Select ${d.transactionId ?? d.id}`}
                    checked={ids.includes(d.id)}
                    onChange={(e) => setIds(e.currentTarget.checked ? [...ids, d.id] : ids.filter((id) => id !== d.id))}
                  />
                )}
                <div>
                  <code>{showName(d.transactionId ?? '–')}</code>
                  <small>
                    <Time at={d.failedAt} />
                  </small>
                  <TaskPreview of={d} />
                </div>
              </div>
            ),
          },
          {
            title: 'Queue',
            cell: (d) => (
              <>
                <a href={here({ queue: d.queue })}>{showName(d.queue)}</a>
                <small>{showName(d.partition)}</small>
              </>
            ),
          },
          { title: 'Group', cell: (d) => groupLabel(d.consumerGroup) },
          { title: 'Error', cell: (d) => <span class="preview">{d.errorMessage || '–'}</span> },
          actions((d) => (
            <>
              <Opens label="Inspect">
                <Inspect letter={d} />
              </Opens>
              {admin && (
                <>
                  <ReplayButton id={d.id} />
                  {d.transactionId && <Delete label="Delete" letters={[d]} />}
                </>
              )}
            </>
          )),
        ]}
      />
    </>
  );
}

function AffectedQueues() {
  const query = useQuery<{ queues: QueueSummary[] }>('/api/v1/resources/queues');
  const queues = withDeadLetters(query.data?.queues ?? []);
  if (!queues.length) return null; // the list below reports failures
  return (
    <Card
      title="Most dead letters"
      about="Select a queue to see its common errors"
      actions={
        queues.length > rowsShown && <a href={href('queues', { sort: 'Dead letters', order: 'desc' })}>All queues</a>
      }
    >
      <Table<QueueSummary>
        label="Most dead letters"
        rowId={(q) => q.name}
        rows={queues.slice(0, rowsShown)}
        columns={[
          { title: 'Queue', cell: (q) => <a href={here({ queue: q.name })}>{showName(q.name)}</a> },
          numeric('Dead letters', (q) => q.messages.deadLetter),
        ]}
      />
    </Card>
  );
}

function CommonErrors({ queue }: { queue: string }) {
  const { consumerGroup, partition } = useParams();
  const [all, setAll] = useState(false);
  const query = useQuery<{ signatures: ErrorSignature[] }>(withQuery('/api/v1/analytics/dlq-signatures', { queue }));
  const total = query.data?.signatures.length;
  if (total === 0) return null;
  const redrive = ({ signature }: ErrorSignature) =>
    previewRedrive({ queue, consumerGroup, filter: { partition, signature } }).then(openDialog, (error: unknown) =>
      toast(toApiError(error).message, 'bad'),
    );
  return (
    <Card
      title="Common errors"
      about="Among the newest 10,000; IDs and numbers other than status codes are ignored"
      actions={
        !all &&
        (total ?? 0) > rowsShown && (
          <button type="button" onClick={() => setAll(true)}>
            Show more
          </button>
        )
      }
    >
      <Loaded query={query}>
        {({ signatures }) => (
          <Table<ErrorSignature>
            label="Common errors"
            rowId={(s) => s.signature}
            rows={all ? signatures : signatures.slice(0, rowsShown)}
            columns={[
              {
                title: 'Error',
                kind: 'wrap',
                cell: (s) => <a href={here({ signature: s.signature })}>{s.signature}</a>,
              },
              numeric('Dead letters', (s) => s.count),
              actions(
                (s) =>
                  can('admin') &&
                  s.signature && (
                    <button type="button" onClick={() => void redrive(s)}>
                      Redrive these
                    </button>
                  ),
              ),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Inspect({ letter }: { letter: DeadLetter }) {
  const query = useQuery<MessagePage<DeadLetter>>(withQuery('/api/v1/dlq', { id: letter.id }));
  return (
    <Dialog title="Dead letter" wide>
      {letter.errorMessage && <Notice tone="warn">{letter.errorMessage}</Notice>}
      <Facts
        of={{
          Queue: showName(letter.queue),
          Partition: showName(letter.partition),
          Group: groupLabel(letter.consumerGroup),
          'Transaction ID': letter.transactionId,
          Retries: letter.retryCount,
          Failed: <Time at={letter.failedAt} />,
        }}
      />
      <Loaded query={query}>
        {({ messages }) => {
          const whole = messages.find((d) => d.id === letter.id);
          return whole ? <PayloadView of={whole} /> : <Notice>This dead letter has been replayed or deleted.</Notice>;
        }}
      </Loaded>
    </Dialog>
  );
}

function Delete({ label, letters }: { label: string; letters: DeadLetter[] }) {
  async function remove() {
    await forEachLetter(letters, ({ id, partitionId, transactionId }) => {
      if (!partitionId || !transactionId) throw new Error('A dead letter without a transaction ID can only be purged.');
      return api.delete(withQuery(path`/api/v1/messages/${partitionId}/${transactionId}`, { id }));
    });
    return `${sentence(theseLetters(letters))} deleted`;
  }
  return (
    <Opens label={label} kind="danger">
      <ConfirmDialog title={`Delete ${theseLetters(letters)}`} name="delete" onSubmit={remove}>
        This permanently deletes{' '}
        {letters.length === 1 ? (
          <>
            the dead letter of <code>{letters[0]?.transactionId}</code>
          </>
        ) : (
          'the selected dead letters'
        )}
        .
      </ConfirmDialog>
    </Opens>
  );
}
