// The rows of the list of jobs, whichever route or search they come from.
import type { ComponentChildren, RenderableProps } from 'preact';
import { useState } from 'preact/hooks';
import { jobId, unfinishedStates } from '../../api/job-list';
import type { JobPage } from '../../api/jobs';
import { groupLabel, type Job } from '../../api/queues';
import { can } from '../../api/session';
import { count, plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { here } from '../../lib/router';
import { actions, Table } from '../../ui/table';
import { Time } from '../../ui/values';
import { DeleteButton, ReplayButton } from './dead-letters';
import { CopyLink, JobState, messageHref } from './delivery';
import { CancelJobs, RetryNow } from './job-actions';
import { Preview } from './payload';

interface Props {
  jobs: Job[];
  /** Set if all jobs are of this group. */
  group?: string;
  /** Set on the page of one queue. */
  summary?: JobPage;
  remarks?: ComponentChildren;
  empty: ComponentChildren;
}

/** A timer that is set again under the same key is another job, and must not inherit the check mark. */
const selectionId = (j: Job) => jobId(j) + j.createdAt;

/** Its children are the actions on the whole list. Their bar is always there, so that it never pushes the rows down. */
export function JobTable({ jobs, group, summary, remarks, empty, children }: RenderableProps<Props>) {
  const [ids, setIds] = useState<string[]>([]);
  const isSelectable = (j: Job) => (j.deadLetterId ? can('admin') : !!asCancellable(j, summary));
  const selectable = jobs.filter(isSelectable);
  const selected = selectable.filter((j) => ids.includes(selectionId(j)));
  const dead = selected.filter((j) => j.deadLetterId);
  const unfinished = selected.flatMap((j) => asCancellable(j, summary) ?? []);
  const toggle = (id: string) => setIds(ids.includes(id) ? ids.filter((other) => other !== id) : [...ids, id]);
  return (
    <>
      <div class="toolbar selection">
        <p class="muted">
          {group ? `Jobs of ${groupLabel(group)}.` : 'Jobs of all groups.'} {remarks}
        </p>
        {selectable.length > 0 && (
          <label class="selectable">
            <input
              type="checkbox"
              checked={selected.length === selectable.length}
              indeterminate={selected.length > 0 && selected.length < selectable.length}
              onChange={(e) => setIds(e.currentTarget.checked ? selectable.map(selectionId) : [])}
            />
            {selected.length ? `${count(selected.length)} selected` : 'Select all on this page'}
          </label>
        )}
        {dead.length > 0 && <ReplayButton label="Replay selected" jobs={dead} />}
        {dead.length > 0 && <DeleteButton label="Delete selected" jobs={dead} />}
        {unfinished.length > 0 && <CancelJobs label="Cancel selected" jobs={unfinished} unread={isUnread(summary)} />}
        {!selected.length && children}
      </div>
      <div class="job-table">
        <Table<Job>
          label="Jobs"
          rowId={(j) => [jobId(j), j.consumerGroup]}
          rows={jobs}
          empty={empty}
          columns={[
            {
              title: 'Job',
              cell: (j) => (
                <div class="selectable">
                  {isSelectable(j) && (
                    <input
                      type="checkbox"
                      aria-label={`Select ${j.transactionId || `offset ${j.offset}`}`}
                      checked={selected.includes(j)}
                      onChange={() => toggle(selectionId(j))}
                    />
                  )}
                  <Name of={j} withQueue={!summary} withGroup={!group} />
                </div>
              ),
            },
            { title: 'State', cell: (j) => <State of={j} /> },
            { title: 'Payload', cell: (j) => <Preview of={j} /> },
            {
              title: 'Last error',
              cell: (j) =>
                j.lastError && (
                  <span class="two-lines error-text" title={j.lastError}>
                    {j.lastError}
                  </span>
                ),
            },
            actions((j) => <Actions job={j} summary={summary} />),
          ]}
        />
      </div>
    </>
  );
}

function Name({ of: j, withQueue, withGroup }: { of: Job; withQueue: boolean; withGroup: boolean }) {
  const name = <code>{showName(j.transactionId || '–')}</code>;
  return (
    <div>
      {j.timerKey ? name : <a href={messageHref(j)}>{name}</a>}
      <small>
        {withQueue && (
          <>
            <a href={here({ queue: j.queue })}>{showName(j.queue)}</a> /{' '}
          </>
        )}
        {showName(j.partition)}
        {withGroup && j.consumerGroup && ` for ${groupLabel(j.consumerGroup)}`}
      </small>
    </div>
  );
}

const State = ({ of: j }: { of: Job }) => (
  <>
    <JobState of={j.state} />{' '}
    {!!j.attempts && <span class="muted">{plural(j.attempts, j.failedAt ? 'failure' : 'attempt')}</span>}
    <small>{timing(j)}</small>
  </>
);

function timing(j: Job) {
  const isOwnReplay = j.state === 'replayed' || j.replay?.consumerGroup === j.consumerGroup;
  if (j.replay?.copy && isOwnReplay) return <CopyLink of={j} />;
  if (j.state === 'retrying' && !j.retryAt) return j.suspect ? 'Crash suspect' : 'Due now';
  const times = {
    Due: j.deliverAt ?? j.retryAt,
    Failed: j.failedAt,
    'Lease ends': j.leaseExpiresAt,
    Pushed: j.createdAt,
  };
  const [label, at] = Object.entries(times).find(([, at]) => at) ?? [];
  return (
    <>
      {label} <Time at={at} />
    </>
  );
}

const isUnread = (summary?: JobPage) => summary?.consumerGroups.length === 0;

/** Returns the job with the group to cancel it for, if the user can do that from the list. */
function asCancellable(job: Job, summary?: JobPage) {
  // In a list of all groups, a waiting job names none. It is cancelled on its own page, unless the queue has only one.
  const consumerGroup = job.consumerGroup ?? (summary?.consumerGroups.length === 1 ? summary.consumerGroups[0] : null);
  const stored = summary?.unordered && consumerGroup && unfinishedStates.includes(job.state);
  return can('consumer') && (job.timerKey ?? stored) ? { ...job, consumerGroup } : undefined;
}

function Actions({ job, summary }: { job: Job; summary?: JobPage }) {
  if (job.deadLetterId) return <ReplayButton jobs={[job]} />;
  if (!can('consumer')) return null;
  const cancellable = asCancellable(job, summary);
  return (
    <>
      {(job.timerKey ?? job.retryAt ?? job.suspect) && <RetryNow job={job} />}
      {cancellable && <CancelJobs jobs={[cancellable]} unread={isUnread(summary)} />}
    </>
  );
}
