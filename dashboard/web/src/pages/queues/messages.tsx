import { path } from '../../api/http';
import { live, useQuery } from '../../api/query';
import {
  groupLabel,
  type Message,
  type MessagePage,
  type MessageRow,
  type Payload,
  type QueueDetail,
  type TraceEvent,
} from '../../api/queues';
import { can, standalone } from '../../api/session';
import { bytes, clip, count, plural, utc } from '../../lib/format';
import { indent, unescapeStrings } from '../../lib/json';
import { showName } from '../../lib/names';
import { href, useParams, withQuery } from '../../lib/router';
import { taskCall } from '../../lib/tasks';
import { Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Filters, Input, Select } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { actions, CursorPages, Table, type Column } from '../../ui/table';
import { Code, Status, Time } from '../../ui/values';
import { DeadLetterMessage, groupHref, LastError, messageHref, NextAttempt } from './delivery';
import { CancelJob, RetryNow } from './job-actions';
import { QueueLink } from './list';
import { PushButton } from './push';
import { ReplayButton } from './replay';
import { SearchResults } from './search';
import { Timeline } from './traces';
import { Unmatched } from './unmatched';

const states = {
  '': 'Any',
  waiting: 'Waiting',
  running: 'Running',
  retrying: 'Retrying',
  completed: 'Completed',
  cancelled: 'Cancelled',
  dead: 'Dead',
  replayed: 'Replayed',
};

const searchFields = {
  '': 'IDs and payload',
  transactionId: 'Transaction ID',
  messageId: 'Message ID',
  payload: 'Payload',
};

/** Without a start, the server would list only the last hour. */
const beginning = '2000-01-01T00:00:00Z';

/** How many bytes of each payload a list loads. */
export const previewBytes = 200;

function whyHidden(message: Payload) {
  if (message.payloadWithheld) return 'Your role cannot read payloads.';
  if (message.payloadError) return `The payload cannot be read: ${message.payloadError}`;
  return message.payloadAvailable === false ? 'The payload is no longer available.' : undefined;
}

const taskOf = (message: Payload) =>
  whyHidden(message) ? undefined : taskCall(message.payloadPreview ?? message.data);

export function PayloadView({ of }: { of: Payload }) {
  const reason = whyHidden(of);
  if (reason) return <Notice>{reason}</Notice>;
  const task = taskOf(of);
  return (
    <div class="stack">
      {task && <Code label="Task" text={task} />}
      <Code label="Payload" text={indent(of.data ?? 'null')} />
      {of.headers && (
        <>
          <h3>Headers</h3>
          <Code label="Headers" text={indent(unescapeStrings(of.headers))} />
        </>
      )}
      {of.kafka && (
        <>
          <h3>Kafka record</h3>
          <Code label="Kafka record" text={JSON.stringify(of.kafka, null, 2)} />
        </>
      )}
    </div>
  );
}

export function Preview({ of }: { of: Payload }) {
  const size = of.payloadBytes ?? 0;
  const task = taskOf(of);
  return (
    <span class="muted">
      {whyHidden(of) ?? <code title={task}>{task ?? of.payloadPreview ?? of.data?.slice(0, previewBytes)}</code>}
      {size > previewBytes && <small>{bytes(size)}</small>}
    </span>
  );
}

/** Names a Celery or Django task in a list that has no column for payloads. */
export function TaskPreview({ of }: { of: Payload }) {
  const task = taskOf(of);
  return task ? (
    <code class="preview" title={task}>
      {task}
    </code>
  ) : null;
}

function CopyLink({ of: { replay } }: { of: MessageRow }) {
  return replay?.copy ? <a href={messageHref(replay.copy)}>Its copy is {replay.copy.state}</a> : null;
}

function Outcome({ of: m }: { of: MessageRow }) {
  return (
    <>
      <Status of={m.state ?? m.status} />{' '}
      {m.consumerGroup && <span class="muted">for {groupLabel(m.consumerGroup)}</span>}
      <small>
        <CopyLink of={m} />
      </small>
      {m.lastError && <small>{clip(m.lastError)}</small>}
      {m.deliverAt && (
        <small>
          due on <Time at={m.deliverAt} />
        </small>
      )}
      {m.retryAt && (
        <small>
          {plural(m.attempts ?? 0, 'attempt')}, next on <Time at={m.retryAt} />
        </small>
      )}
    </>
  );
}

const rowColumns: Column<MessageRow>[] = [
  {
    title: 'Transaction ID',
    cell: (m) => (
      <>
        {m.timerKey ? (
          <code>{showName(m.transactionId)}</code>
        ) : (
          <a href={messageHref(m)}>
            <code>{showName(m.transactionId)}</code>
          </a>
        )}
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
  { title: 'Status', cell: (m) => <Outcome of={m} /> },
];

/** A delayed job has no page of its own, so a search offers its actions. */
function DelayedActions({ of }: { of: MessageRow }) {
  if (!of.timerKey || !can('consumer')) return null;
  const job = { ...of, consumerGroup: '' };
  return (
    <>
      <RetryNow job={job} />
      <CancelJob job={job} />
    </>
  );
}

export function Messages() {
  const { q, in: field, queue, partition, state, from, to } = useParams();
  const filter = { queue, partition, from: utc(from), to: utc(to) };
  const searchUrl = withQuery('/api/v1/messages/search', { q, in: field, ...filter });
  return (
    <Page
      title="Messages"
      about="Browse the newest messages, or search all of them. Neither consumes them."
      actions={<PushButton label="Push message" initial={{ queue, partition }} />}
    >
      <Card>
        <Filters>
          <Input name="q" label="Search" placeholder="Transaction ID, message ID or payload text" initial={q} />
          <Input name="queue" label="Queue" placeholder="All" initial={queue} />
          <Input name="partition" label="Partition" placeholder="All" initial={partition} />
          {q ? (
            <Select name="in" label="Search in" options={searchFields} initial={field} />
          ) : (
            <Select name="state" label="Status" options={states} initial={state} />
          )}
          <Input name="from" label="From" type="datetime-local" initial={from} />
          <Input name="to" label="To" type="datetime-local" initial={to} />
        </Filters>
        {q ? (
          <SearchResults
            key={searchUrl}
            url={searchUrl}
            columns={[
              ...rowColumns,
              { title: 'Payload', kind: 'wrap', cell: (m) => <code>{m.excerpt}</code> },
              actions((m) => <DelayedActions of={m} />),
            ]}
          />
        ) : (
          <Newest
            url={withQuery('/api/v1/messages', {
              ...filter,
              from: filter.from ?? beginning,
              state,
              preview: previewBytes,
            })}
          />
        )}
      </Card>
    </Page>
  );
}

const Newest = ({ url }: { url: string }) => (
  <CursorPages<MessagePage<Message>> url={url} next={(page) => page.nextCursor}>
    {(page) => (
      <>
        {page.partial && <Notice>This page ends at its size limit. Go to the next page or narrow the filters.</Notice>}
        <Table<Message>
          label="Messages"
          rowId={(m) => m.id}
          rows={page.messages}
          empty={
            <Unmatched>
              <Empty title="No messages">Nothing stored matches these filters.</Empty>
            </Unmatched>
          }
          columns={[...rowColumns, { title: 'Payload', cell: (m) => <Preview of={m} /> }]}
        />
      </>
    )}
  </CursorPages>
);

/** Reloading a message downloads its payload again. */
const maxPolledBytes = 64 * 1024;

/** The address has either an offset or, in links from traces, a transaction ID. */
export function MessageDetail() {
  const { partition = '', offset, id = '' } = useParams();
  const query = useQuery<Message>(
    offset ? path`/api/v1/partitions/${partition}/messages/${offset}` : path`/api/v1/messages/${partition}/${id}`,
    (m) => (m && (m.data?.length ?? 0) < maxPolledBytes ? live : 0),
  );
  const gone = query.error?.status === 404;
  const message = query.data;
  const transactionId = message?.transactionId ?? id;
  const traces = useQuery<{ traces: TraceEvent[] }>(
    transactionId ? path`/api/v1/traces/${partition}/${transactionId}` : null,
  );
  return (
    <Page
      title="Message"
      parent={['Messages', 'messages']}
      actions={
        message &&
        !gone && (
          <>
            {can('admin') && message.status === 'pending' && !message.consumerGroups?.length && (
              <Opens label="Move to dead letters">
                <DeadLetterMessage message={message} />
              </Opens>
            )}
            {message.deadLetterId && <ReplayButton id={message.deadLetterId} />}
            {!whyHidden(message) && <PushButton label="Push a copy" initial={message} />}
          </>
        )
      }
    >
      {gone ? (
        <Gone transactionId={transactionId} />
      ) : (
        <Loaded query={query}>
          {(m) => (
            <>
              {m.errorMessage && (
                <Notice tone="warn">
                  Dead-lettered
                  {m.retryCount > 0 && ` after ${m.retryCount} ${m.retryCount === 1 ? 'retry' : 'retries'}`}:{' '}
                  {m.errorMessage}
                </Notice>
              )}
              {m.replay && (
                <Notice>
                  Replayed on <Time at={m.replay.replayedAt} />. <CopyLink of={m} />
                  {m.lastError && <small class="error-text">It had failed with: {m.lastError}</small>}
                </Notice>
              )}
              <Card>
                <Facts
                  of={{
                    Status: <Status of={m.state ?? m.status} />,
                    Queue: <QueueLink queue={m.queue} />,
                    Partition: showName(m.partition),
                    Offset: m.offset,
                    'Transaction ID': <code>{showName(m.transactionId)}</code>,
                    'Message ID': <code>{m.id}</code>,
                    Pushed: <Time at={m.createdAt} />,
                    Producer: m.producerSub && <Producer subject={m.producerSub} />,
                  }}
                />
              </Card>
              <Deliveries of={m} />
              <Card title="Payload">
                <PayloadView of={m} />
              </Card>
            </>
          )}
        </Loaded>
      )}
      {transactionId && (
        <Card title="Trace events">
          <Loaded query={traces}>{(list) => <Timeline events={list.traces} />}</Loaded>
        </Card>
      )}
    </Page>
  );
}

/** A dead letter outlives its message's retention, so replaying it can remove the last trace of the original. */
function Gone({ transactionId }: { transactionId: string }) {
  return (
    <Card>
      <Empty title="Message not found">
        Retention may have removed it. If it was replayed,{' '}
        <a href={href('messages', { q: transactionId, in: 'transactionId' })}>search for its ID</a> to find the copy.
      </Empty>
    </Card>
  );
}

/** A token's subject has its issuer's name and a colon. Keys and users are stored by their ids. */
function Producer({ subject }: { subject: string }) {
  const named = standalone || subject.includes(':');
  const { data } = useQuery<{ kind: string; name: string }>(named ? null : path`/api/console/producers/${subject}`);
  if (!data) return <>{subject}</>;
  return (
    <>
      {showName(data.name)}
      {data.kind === 'api_key' && <span class="muted"> (API key {subject})</span>}
    </>
  );
}

function Deliveries({ of: message }: { of: Message }) {
  const queue = useQuery<QueueDetail>(can('consumer') ? path`/api/v1/resources/queues/${message.queue}?limit=1` : null);
  const cancellable = queue.data?.options['unordered'] === true;
  return (
    <Card title="Consumer groups">
      <Table<NonNullable<Message['consumerGroups']>[number]>
        label="Consumer groups"
        rowId={(g) => g.name}
        rows={message.consumerGroups ?? []}
        empty={<Notice>No group has polled this partition yet.</Notice>}
        columns={[
          { title: 'Group', cell: (g) => <a href={groupHref(g.name, message.queue)}>{groupLabel(g.name)}</a> },
          { title: 'Deliveries', kind: 'numeric', cell: (g) => (g.consumed ? '–' : count(g.deliveries)) },
          { title: 'Last error', kind: 'wrap', cell: (g) => <LastError of={g} /> },
          {
            title: 'Next delivery',
            cell: (g) => (g.consumed ? 'None: the group has passed it' : <NextAttempt of={g} />),
          },
          actions((g) => {
            const job = { ...message, consumerGroup: g.name };
            return (
              <>
                {can('consumer') && (g.retryAt ?? g.suspect) && <RetryNow job={job} />}
                {can('admin') && g.next && (
                  <Opens label="Move to dead letters">
                    <DeadLetterMessage message={message} group={g} />
                  </Opens>
                )}
                {cancellable && !g.consumed && <CancelJob job={job} />}
              </>
            );
          }),
        ]}
      />
    </Card>
  );
}
