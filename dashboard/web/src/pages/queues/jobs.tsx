// The jobs of one consumer group on one queue, by state.
import { useCallback, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { maxRowCount, type Job, type JobGroup, type JobPage, type JobState, type JobWait } from '../../api/jobs';
import { live } from '../../api/query';
import { groupLabel } from '../../api/queues';
import { can } from '../../api/session';
import { clip, count, plural, sentence } from '../../lib/format';
import { showName } from '../../lib/names';
import { here, href, setParams, useParams, withQuery } from '../../lib/router';
import { Empty, Notice } from '../../ui/feedback';
import { Select } from '../../ui/form';
import { Card, Stat } from '../../ui/layout';
import { actions, CursorPages, numeric, Table, type Column } from '../../ui/table';
import { Ago, Time } from '../../ui/values';
import { CrashSuspect, messageHref } from './delivery';
import { CancelJob, RetryAll, RetryNow } from './job-actions';
import { Preview, previewBytes, TaskPreview } from './messages';
import { ReplayButton } from './replay';

const nameColumn: Column<Job> = {
  title: 'Job',
  cell: ({ transactionId, partition, partitionId, offset, timerKey }) => {
    const name = <code>{showName(transactionId ?? '–')}</code>;
    return (
      <>
        {partitionId && !timerKey ? <a href={messageHref({ partitionId, offset })}>{name}</a> : name}
        <small>{showName(partition)}</small>
      </>
    );
  },
};

const attemptColumns: Column<Job>[] = [
  {
    ...nameColumn,
    cell: (j) => (
      <>
        {nameColumn.cell(j)}
        <TaskPreview of={j} />
      </>
    ),
  },
  numeric('Attempts', (j) => j.attempts),
  {
    title: 'Last error',
    kind: 'wrap',
    cell: (j) => (j.lastError ? clip(j.lastError) : <span class="muted">None reported</span>),
  },
];

const views: Record<JobState, { note: string; columns: Column<Job>[] }> = {
  delayed: {
    note: 'pushed for later',
    columns: [
      nameColumn,
      { title: 'Payload', cell: (j) => <Preview of={j} /> },
      { title: 'Due', cell: (j) => <Time at={j.deliverAt} /> },
    ],
  },
  waiting: {
    note: 'not yet delivered',
    columns: [
      nameColumn,
      { title: 'Payload', cell: (j) => <Preview of={j} /> },
      { title: 'Pushed', cell: (j) => <Ago at={j.createdAt} /> },
    ],
  },
  running: {
    note: 'leased to workers',
    columns: [...attemptColumns, { title: 'Lease ends', cell: (j) => <Time at={j.leaseExpiresAt} /> }],
  },
  retrying: {
    note: 'to be delivered again',
    columns: [
      ...attemptColumns,
      {
        title: 'Next try',
        cell: (j) => (j.suspect && !j.retryAt ? <CrashSuspect /> : <Time at={j.retryAt} absent="Due now" />),
      },
    ],
  },
  dead: {
    note: 'failed and set aside',
    columns: [...attemptColumns, { title: 'Failed', cell: (j) => <Ago at={j.failedAt} /> }],
  },
};

const states = Object.keys(views) as JobState[];

/** Give it the group as its key, so that it never shows the counts of another. */
export function Jobs({ queue, group }: { queue: string; group?: string }) {
  const params = useParams();
  const state = states.find((s) => s === params.state) ?? 'waiting';
  const url = withQuery('/api/v1/jobs', { queue, consumerGroup: group, preview: previewBytes });
  const [summary, setSummary] = useState<JobPage>();
  const load = useCallback(
    async (pageUrl: string, signal: AbortSignal) => {
      const page = await api.get<JobPage>(pageUrl, signal);
      setSummary(page.counts ? page : await api.get<JobPage>(withQuery(url, { limit: 1 }), signal));
      return page;
    },
    [url],
  );
  return (
    <>
      <Counts counts={summary?.counts} current={state} />
      {summary?.waitingFor?.map((wait) => (
        <WhyWaiting key={wait.reason} of={summary} wait={wait} />
      ))}
      <Card>
        {summary && <Toolbar of={summary} state={state} />}
        <CursorPages<JobPage> url={withQuery(url, { state })} interval={live} fetcher={load} next={(p) => p.nextCursor}>
          {(page) => (
            <Table<Job>
              label={`${sentence(state)} jobs`}
              rowId={(j) => j.deadLetterId ?? j.timerKey ?? [j.partitionId, j.offset]}
              rows={page.jobs}
              empty={<Empty title={`No ${state} jobs`} />}
              columns={[...views[state].columns, actions((job) => <Actions job={job} page={page} />)]}
            />
          )}
        </CursorPages>
      </Card>
    </>
  );
}

function showCount(state: JobState, jobs?: number) {
  if (jobs === undefined) return '–';
  return count(jobs) + ((state === 'dead' || state === 'delayed') && jobs >= maxRowCount ? '+' : '');
}

function WhyWaiting({ of, wait: { reason, limit, partitions, until } }: { of: JobGroup; wait: JobWait }) {
  if (reason === 'hold')
    return (
      <Notice action={can('consumer') && <RetryAll of={of} />}>
        A handler has put {plural(partitions, 'partition')} on hold. The next job can start on <Time at={until} />.
      </Notice>
    );
  return (
    <Notice action={<a href={href('queues/detail', { queue: of.queue, tab: 'options' })}>Options</a>}>
      Jobs in {plural(partitions, 'partition')} wait for{' '}
      {reason === 'rateLimit' ? (
        <>
          the rate limit of {limit}. The next one can start on <Time at={until} />.
        </>
      ) : (
        `a running job to end, because the queue allows ${plural(Number(limit), 'lease')} in each partition.`
      )}
    </Notice>
  );
}

function Counts({ counts, current }: { counts?: JobPage['counts']; current: JobState }) {
  return (
    <dl class="stats">
      {states.map((state) => (
        <Stat
          key={state}
          label={sentence(state)}
          value={showCount(state, counts?.[state])}
          note={views[state].note}
          link={here({ state })}
          current={state === current}
        />
      ))}
    </dl>
  );
}

function Toolbar({ of, state }: { of: JobPage; state: JobState }) {
  const { queue, consumerGroup, consumerGroups, counts } = of;
  return (
    <div class="toolbar job-toolbar">
      <Select
        key={consumerGroup}
        name="group"
        label="Consumer group"
        options={Object.fromEntries([...consumerGroups, consumerGroup].map((name) => [name, groupLabel(name)]))}
        initial={consumerGroup}
        onChange={(group) => setParams({ group })}
      />
      {state === 'retrying' && !!counts?.retrying && can('consumer') && <RetryAll of={of} />}
      {state === 'dead' && (
        <a class="button" href={href('dead-letters', { queue, consumerGroup })}>
          Open in Dead letters
        </a>
      )}
    </div>
  );
}

function Actions({ job, page: { queue, consumerGroup, consumerGroups, unordered } }: { job: Job; page: JobPage }) {
  if (job.deadLetterId) return <ReplayButton id={job.deadLetterId} />;
  if (!can('consumer')) return null;
  const target = { ...job, queue, consumerGroup };
  return (
    <>
      {(job.timerKey ?? job.retryAt ?? job.suspect) && <RetryNow job={target} />}
      {(job.timerKey ?? unordered) && <CancelJob job={target} unread={!consumerGroups.length} />}
    </>
  );
}
