import { CircleCheck } from 'lucide-preact';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { useQuery } from '../../api/query';
import { groupLabel, type DeadLetter, type ErrorSignature, type MessagePage } from '../../api/queues';
import { can } from '../../api/session';
import { plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { here, useParams, withQuery } from '../../lib/router';
import { ConfirmDialog, Dialog, FormDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Filters, Input, type Values } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { actions, CursorPages, numeric, Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { PayloadView } from './messages';
import { DestinationFields, readDestination, Redrives, StartRedrive } from './redrive';

export function DeadLetters() {
  const { queue, consumerGroup, partition } = useParams();
  const filter = { queue, consumerGroup, partition };
  const url = withQuery('/api/v1/dlq', filter);
  async function purge() {
    const { deleted, more } = await api.delete<{ deleted: number; more: boolean }>(url);
    if (more) throw new Error(`${plural(deleted, 'dead letter')} deleted, and more remain. Purge again to continue.`);
    return `${plural(deleted, 'dead letter')} deleted`;
  }
  return (
    <Page
      title="Dead letters"
      about="Messages that a consumer group gave up on. Select a queue to see its common errors."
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
      {queue && <CommonErrors queue={queue} />}
      <Card>
        <Filters>
          <Input name="queue" label="Queue" placeholder="All" initial={queue} />
          <Input name="consumerGroup" label="Consumer group" placeholder="All" initial={consumerGroup} />
          <Input name="partition" label="Partition" placeholder="All" initial={partition} />
        </Filters>
        <CursorPages<MessagePage<DeadLetter>> url={url} next={(page) => page.nextCursor}>
          {(page) => (
            <Table<DeadLetter>
              label="Dead letters"
              rows={page.messages}
              empty={
                <Empty icon={CircleCheck} title="No dead letters">
                  No failed message matches these filters.
                </Empty>
              }
              columns={[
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
                { title: 'Error', cell: (d) => d.errorMessage || '–' },
                { title: 'Failed', cell: (d) => <Time at={d.failedAt} /> },
                actions((d) => (
                  <>
                    <Opens label="Inspect">
                      <Inspect letter={d} />
                    </Opens>
                    {can('admin') && (
                      <>
                        <Opens label="Replay">
                          <Replay letter={d} />
                        </Opens>
                        <Delete letter={d} />
                      </>
                    )}
                  </>
                )),
              ]}
            />
          )}
        </CursorPages>
      </Card>
    </Page>
  );
}

function CommonErrors({ queue }: { queue: string }) {
  const query = useQuery<{ signatures: ErrorSignature[] }>(
    withQuery('/api/v1/analytics/dlq-signatures', { queue, limit: 5 }),
  );
  if (query.data?.signatures.length === 0) return null;
  return (
    <Card title="Common errors">
      <Loaded query={query}>
        {({ signatures }) => (
          <Table<ErrorSignature>
            label="Common errors"
            rows={signatures}
            columns={[
              { title: 'Error', kind: 'wrap', cell: (s) => s.signature || '–' },
              numeric('Dead letters', (s) => s.count),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Inspect({ letter }: { letter: DeadLetter }) {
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
      <PayloadView of={letter} />
    </Dialog>
  );
}

function Replay({ letter }: { letter: DeadLetter }) {
  async function replay(values: Values) {
    const { result } = await api.post<{ result: string }>(
      path`/api/v1/dlq/${letter.id}/replay`,
      readDestination(values),
    );
    return result === 'duplicate'
      ? 'The message was already in the queue; the dead letter was removed'
      : 'Message replayed';
  }
  return (
    <FormDialog title="Replay dead letter" submit="Replay" onSubmit={replay}>
      <p>The message moves to the end of the partition. Every consumer group of the queue receives it.</p>
      <DestinationFields />
    </FormDialog>
  );
}

function Delete({ letter: { partitionId, transactionId, consumerGroup } }: { letter: DeadLetter }) {
  if (!partitionId || !transactionId) return null;
  const remove = () =>
    api
      .delete(withQuery(path`/api/v1/messages/${partitionId}/${transactionId}`, { consumerGroup }))
      .then(() => 'Dead letter deleted');
  return (
    <Opens label="Delete" kind="danger">
      <ConfirmDialog title="Delete dead letter" name="delete" onSubmit={remove}>
        This permanently deletes the dead letter of <code>{transactionId}</code>.
      </ConfirmDialog>
    </Opens>
  );
}
