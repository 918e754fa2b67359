import { api } from '../../api/client';
import { path } from '../../api/http';
import { useQuery } from '../../api/query';
import { groupLabel, type Message, type MessagePage, type Payload, type TraceEvent } from '../../api/queues';
import { can } from '../../api/session';
import { utc } from '../../lib/format';
import { indent, unescapeStrings } from '../../lib/json';
import { showName } from '../../lib/names';
import { href, useParams, withQuery } from '../../lib/router';
import { FormDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Filters, Input, Select, type Values } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { CursorPages, Table } from '../../ui/table';
import { Code, Status, Time } from '../../ui/values';
import { QueueLink } from './list';
import { PushButton } from './push';
import { MessageLink, Timeline } from './traces';

const statuses = {
  '': 'Any',
  pending: 'Pending',
  processing: 'Processing',
  completed: 'Completed',
  dead_letter: 'Dead letter',
};

/** Without a start, the server would list only the last hour. */
const beginning = '2000-01-01T00:00:00Z';

function whyHidden(message: Payload) {
  if (message.payloadWithheld) return 'Your role cannot read payloads.';
  return message.payloadAvailable === false ? 'The payload is no longer available.' : undefined;
}

export function PayloadView({ of }: { of: Payload }) {
  const reason = whyHidden(of);
  if (reason) return <Notice>{reason}</Notice>;
  return (
    <div class="stack">
      <Code label="Payload" text={indent(of.data ?? 'null')} />
      {of.headers && (
        <>
          <h3>Headers</h3>
          <Code label="Headers" text={indent(unescapeStrings(of.headers))} />
        </>
      )}
    </div>
  );
}

export function Messages() {
  const { queue, partition, status, from, to } = useParams();
  const url = withQuery('/api/v1/messages', { queue, partition, status, from: utc(from) ?? beginning, to: utc(to) });
  return (
    <Page
      title="Messages"
      about="Newest first. Browsing does not consume messages."
      actions={<PushButton label="Push message" initial={{ queue, partition }} />}
    >
      <Card>
        <Filters>
          <Input name="queue" label="Queue" placeholder="All" initial={queue} />
          <Input name="partition" label="Partition" placeholder="All" initial={partition} />
          <Select name="status" label="Status" options={statuses} initial={status} />
          <Input name="from" label="From" type="datetime-local" initial={from} />
          <Input name="to" label="To" type="datetime-local" initial={to} />
        </Filters>
        <CursorPages<MessagePage<Message>> url={url} next={(page) => page.nextCursor}>
          {(page) => (
            <>
              {page.partial && (
                <Notice>The search stopped at its size limit. Go to the next page or narrow the filters.</Notice>
              )}
              <Table
                label="Messages"
                rows={page.messages}
                empty={<Empty title="No messages">Nothing stored matches these filters.</Empty>}
                columns={[
                  {
                    title: 'Transaction ID',
                    cell: (m) => (
                      <>
                        <MessageLink partition={m.partitionId} id={m.transactionId} />
                        <small>
                          <Time at={m.createdAt} />
                        </small>
                      </>
                    ),
                  },
                  {
                    title: 'Queue',
                    cell: (m) => (
                      <>
                        {showName(m.queue)}
                        <small>{showName(m.partition)}</small>
                      </>
                    ),
                  },
                  { title: 'Status', cell: (m) => <Status of={m.status} /> },
                  {
                    title: 'Payload',
                    cell: (m) => <span class="muted">{whyHidden(m) ?? <code>{m.data?.slice(0, 200)}</code>}</span>,
                  },
                ]}
              />
            </>
          )}
        </CursorPages>
      </Card>
    </Page>
  );
}

export function MessageDetail() {
  const { partition = '', id = '' } = useParams();
  const url = path`/api/v1/messages/${partition}/${id}`;
  const query = useQuery<Message>(url);
  const traces = useQuery<{ traces: TraceEvent[] }>(path`/api/v1/traces/${partition}/${id}`);
  return (
    <Page
      title="Message"
      parent={['Messages', 'messages']}
      actions={
        query.data && (
          <>
            {can('admin') && query.data.status === 'pending' && (
              <Opens label="Move to dead letters">
                <SetAside url={url} />
              </Opens>
            )}
            {!whyHidden(query.data) && <PushButton label="Push a copy" initial={query.data} />}
          </>
        )
      }
    >
      <Loaded query={query}>
        {(m) => (
          <>
            {m.errorMessage && <Notice tone="warn">{m.errorMessage}</Notice>}
            <Card>
              <Facts
                of={{
                  Status: <Status of={m.status} />,
                  Queue: <QueueLink queue={m.queue} />,
                  Partition: showName(m.partition),
                  Pushed: <Time at={m.createdAt} />,
                  'Transaction ID': <code>{showName(m.transactionId)}</code>,
                  'Message ID': <code>{m.id}</code>,
                  Producer: m.producerSub,
                  Retries: m.retryCount,
                }}
              />
            </Card>
            <div class="columns">
              <Card title="Payload">
                <PayloadView of={m} />
              </Card>
              <Card title="Consumer groups">
                <Table
                  label="Consumer groups"
                  rows={m.consumerGroups ?? []}
                  columns={[
                    {
                      title: 'Group',
                      cell: (g) => (
                        <a href={href('groups/detail', { group: g.name, queue: m.queue })}>{groupLabel(g.name)}</a>
                      ),
                    },
                    { title: 'Consumed', cell: (g) => (g.consumed ? 'Yes' : 'No') },
                    { title: 'Lease ends', cell: (g) => <Time at={g.leaseExpiresAt} /> },
                  ]}
                />
              </Card>
            </div>
          </>
        )}
      </Loaded>
      <Card title="Trace events">
        <Loaded query={traces}>{(list) => <Timeline events={list.traces} />}</Loaded>
      </Card>
    </Page>
  );
}

function SetAside({ url }: { url: string }) {
  async function move(values: Values) {
    await api.post(`${url}/dlq`, { consumerGroup: values.optional('consumerGroup'), error: values.optional('error') });
    return 'Message moved to dead letters';
  }
  return (
    <FormDialog title="Move to dead letters" submit="Move message" onSubmit={move}>
      <p>Frees a partition that this message blocks. It must be the group's next message, and not leased.</p>
      <Input name="consumerGroup" label="Consumer group" placeholder="Default group" />
      <Input name="error" label="Reason" />
    </FormDialog>
  );
}
