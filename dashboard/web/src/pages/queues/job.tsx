// The page of one message, with its job in each consumer group.
import { path } from '../../api/http';
import { live, useQuery } from '../../api/query';
import { groupLabel, type Message, type TraceEvent } from '../../api/queues';
import { standalone } from '../../api/session';
import { showName } from '../../lib/names';
import { href, useParams, visit } from '../../lib/router';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Card, FactsCard, Page } from '../../ui/layout';
import { Time } from '../../ui/values';
import { CopyLink, finishedHint, JobState } from './delivery';
import { DeadLetterMessage } from './job-actions';
import { DeadLetterErrors, JobGroups } from './job-groups';
import { QueueLink } from './list';
import { PayloadView, whyHidden } from './payload';
import { PushButton } from './push';
import { Timeline } from './traces';

/** Reloading a message downloads its payload again. */
const maxPolledBytes = 64 * 1024;

/** The address has either an offset or, in links from traces, a transaction ID. */
export function JobDetail() {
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
  const list = ['messages', 'dead-letters'].find((page) => visit().from === href(page));
  return (
    <Page
      title="Job"
      parent={message && !list ? ['Jobs', 'queues/detail', { queue: message.queue }] : ['Jobs', list ?? 'messages']}
      actions={
        message &&
        !gone && (
          <>
            {message.status === 'pending' && !message.consumerGroups?.length && <DeadLetterMessage message={message} />}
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
              <DeadLetterErrors of={m} />
              {m.replay && (
                <Notice>
                  Replayed {m.replay.consumerGroup && `for ${groupLabel(m.replay.consumerGroup)} `}on{' '}
                  <Time at={m.replay.replayedAt} />. <CopyLink of={m} />
                  {m.lastError && !m.consumerGroups?.some((g) => g.deadLetter) && (
                    <small class="error-text">It had failed with: {m.lastError}</small>
                  )}
                </Notice>
              )}
              <FactsCard
                of={{
                  State: (
                    <>
                      <JobState of={m.state} /> {m.state === 'completed' && <span class="muted">{finishedHint}</span>}
                    </>
                  ),
                  Queue: <QueueLink queue={m.queue} />,
                  Partition: showName(m.partition),
                  Offset: m.offset,
                  'Transaction ID': <code>{showName(transactionId)}</code>,
                  'Message ID': <code>{m.id}</code>,
                  Pushed: <Time at={m.createdAt} />,
                  Producer: m.producerSub && <Producer subject={m.producerSub} />,
                }}
              />
              <JobGroups of={m} />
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
      <Empty title="Job not found">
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
