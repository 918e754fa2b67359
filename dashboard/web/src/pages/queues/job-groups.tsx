// How each consumer group has fared with one message.
import { path } from '../../api/http';
import { unfinishedStates } from '../../api/job-list';
import { useQuery } from '../../api/query';
import { groupLabel, type GroupJob, type Message, type QueueDetail } from '../../api/queues';
import { can } from '../../api/session';
import { count, plural } from '../../lib/format';
import { Notice } from '../../ui/feedback';
import { Card } from '../../ui/layout';
import { actions, Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { DeleteButton, ReplayButton } from './dead-letters';
import { GroupLink, JobState, LastError, NextAttempt } from './delivery';
import { CancelJobs, DeadLetterMessage, RetryNow } from './job-actions';

const isUnfinished = ({ state }: GroupJob) => unfinishedStates.includes(state);

/** The whole error of each dead letter. The table has room only for its start. */
export function DeadLetterErrors({ of: message }: { of: Message }) {
  const letters = (message.consumerGroups ?? []).flatMap((g) =>
    g.deadLetter?.id ? { ...g.deadLetter, group: g.name } : [],
  );
  return (
    <>
      {letters.map(({ group, failedAt, failures, error }) => (
        <Notice key={group} tone="warn">
          <strong>Dead-lettered for {groupLabel(group)}</strong> on <Time at={failedAt} />, after{' '}
          {plural(failures, 'failure')}:<div class="error-text">{error}</div>
        </Notice>
      ))}
    </>
  );
}

function GroupError({ of: g }: { of: GroupJob }) {
  if (!g.deadLetter || isUnfinished(g)) return <LastError of={g} />;
  return <span class={g.deadLetter.id ? 'error-text two-lines' : 'error-text'}>{g.deadLetter.error}</span>;
}

export function JobGroups({ of: message }: { of: Message }) {
  const queue = useQuery<QueueDetail>(can('consumer') ? path`/api/v1/resources/queues/${message.queue}?limit=1` : null);
  const cancellable = queue.data?.options['unordered'] === true;
  return (
    <Card title="Consumer groups">
      <Table<GroupJob>
        label="Consumer groups"
        rowId={(g) => g.name}
        rows={message.consumerGroups?.filter((g) => !g.skipped) ?? []}
        empty={<Notice>No group that receives this job has polled its partition yet.</Notice>}
        columns={[
          { title: 'Group', cell: (g) => <GroupLink group={g.name} queue={message.queue} /> },
          { title: 'State', cell: (g) => <JobState of={g.state} /> },
          { title: 'Attempts', kind: 'numeric', cell: (g) => isUnfinished(g) && count(g.deliveries) },
          { title: 'Last error', kind: 'wrap', cell: (g) => <GroupError of={g} /> },
          { title: 'Next attempt', cell: (g) => isUnfinished(g) && <NextAttempt of={g} /> },
          actions((g) => {
            const job = { ...message, consumerGroup: g.name, deadLetterId: g.deadLetter?.id ?? null };
            return (
              <>
                {can('consumer') && (g.retryAt ?? g.suspect) && <RetryNow job={job} />}
                {g.next && <DeadLetterMessage message={message} group={g} />}
                {cancellable && isUnfinished(g) && <CancelJobs jobs={[job]} />}
                {job.deadLetterId && <ReplayButton jobs={[job]} />}
                {job.deadLetterId && <DeleteButton label="Delete" jobs={[job]} />}
              </>
            );
          }),
        ]}
      />
    </Card>
  );
}
