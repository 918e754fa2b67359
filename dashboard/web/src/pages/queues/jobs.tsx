// The one list of jobs with its filters: on a queue's page for one consumer group, and on its own for all queues.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import { fetchJobs, groupStates, type JobRows } from '../../api/job-list';
import { countsUrl, showCount, type JobFilter, type JobPage, type JobWait } from '../../api/jobs';
import { live, paceFor, slow, useQuery } from '../../api/query';
import { groupLabel, type DeadLetter, type Group, type MessagePage, type QueueDetail } from '../../api/queues';
import { can } from '../../api/session';
import { plural, sentence, utc } from '../../lib/format';
import { here, href, route, useParams, withQuery } from '../../lib/router';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Filters, Input, Select } from '../../ui/form';
import { Card, Page, Stat } from '../../ui/layout';
import { CursorPages } from '../../ui/table';
import { Time } from '../../ui/values';
import { BulkActions, BulkReplays, ErrorFilter } from './bulk-dead-letters';
import { RetryAll } from './job-actions';
import { JobTable } from './job-table';
import { PushButton } from './push';
import { SearchResults } from './search';
import { Unmatched } from './unmatched';

const notes = {
  delayed: 'pushed for later',
  waiting: 'not yet delivered',
  running: 'leased to workers',
  retrying: 'to be delivered again',
  dead: 'failed and set aside',
};

const storedStates = ['waiting', 'running', 'retrying', 'dead', 'completed', 'cancelled', 'replayed', 'all'];
const stateLabel = (state: string) =>
  ({ open: 'Unfinished or dead', all: 'All stored', completed: 'Finished' })[state] ?? sentence(state);

const searchFields = {
  '': 'Everything',
  transactionId: 'Transaction ID',
  messageId: 'Message ID',
  payload: 'Payload',
};

/** Serves the addresses "messages" and "dead-letters", which differ only in the state that they start with. */
export function AllJobs() {
  const { queue, partition, consumerGroup } = useParams();
  const initialState = route.get().page === 'dead-letters' ? 'dead' : 'all';
  return (
    <Page
      title="Jobs"
      about="Browse or search the jobs of all queues and groups. Neither consumes them."
      actions={<PushButton label="Push message" initial={{ queue, partition }} />}
    >
      <JobList key={initialState} group={consumerGroup} initialState={initialState} />
    </Page>
  );
}

/** A failing group, or else the one with the largest backlog, or with the newest dead letter. */
async function groupBehind(queue: string, signal: AbortSignal) {
  const [worst] = (await api.get<Group[]>('/api/v1/consumer-groups', signal))
    .filter((g) => g.queue === queue && g.lagMessages)
    .sort((a, b) => Number(!!b.failing) - Number(!!a.failing) || b.lagMessages - a.lagMessages);
  if (worst) return worst.name;
  const url = withQuery('/api/v1/dlq', { queue, limit: 1, preview: 1 });
  return (await api.get<MessagePage<DeadLetter>>(url, signal)).messages[0]?.consumerGroup ?? undefined;
}

/** Chooses the group and the state once, so that the list does not change its subject while someone reads it. */
export function QueueJobs({ of: { name: queue, totals, partitions } }: { of: QueueDetail }) {
  const { group, consumerGroup = group, partition } = useParams();
  const allFinished = totals.total > 0 && !totals.pending && !totals.deadLetter;
  // The latest summary keeps the filters on screen while the next one loads.
  const [known, setKnown] = useState<JobPage>();
  // Until a group has polled, the server names the default group, which may never read this queue.
  const pinned = consumerGroup ?? (known?.consumerGroups.length ? known.consumerGroup : undefined);
  const behind = useQuery(pinned ? null : queue, undefined, groupBehind);
  const pace = paceFor(partitions.length);
  const url = countsUrl({ queue, consumerGroup: pinned ?? behind.data, partition });
  const summary = useQuery<JobPage>(pinned || known || behind.at || behind.error ? url : null, pace);
  if (summary.data && summary.data !== known) setKnown(summary.data);
  const counts = summary.data?.counts;
  const deadElsewhere =
    !partition && (known?.consumerGroups.length ?? 0) > 1 && totals.deadLetter > (counts?.dead ?? Infinity);
  return (
    <Loaded query={{ ...summary, data: known }}>
      {(page) => (
        <JobList
          group={pinned ?? page.consumerGroup}
          initialState={allFinished && !page.counts?.delayed ? 'all' : 'open'}
          summary={{ ...page, counts }}
          pace={pace}
        >
          {summary.data?.paused && (
            <strong>
              This group is paused, and gets no jobs until you{' '}
              <a href={href('groups/detail', { group: page.consumerGroup, queue })}>resume it</a>.{' '}
            </strong>
          )}
          {summary.data?.waitingFor?.map((wait) => (
            <WhyWaiting key={wait.reason} wait={wait} />
          ))}
          {deadElsewhere && <a href={href('dead-letters', { queue })}>Other groups have dead letters.</a>}
        </JobList>
      )}
    </Loaded>
  );
}

interface ListProps {
  group?: string;
  /** Only its first value counts. */
  initialState: string;
  /** The queue's groups and counts. Absent on the page for all queues. */
  summary?: JobPage;
  pace?: number;
  /** Remarks to show above the rows. */
  children?: ComponentChildren;
}

function JobList({ group, initialState, summary, pace = live, children }: ListProps) {
  const params = useParams();
  const { q, queue, partition } = params;
  const states = summary ? ['open', 'delayed', ...storedStates] : storedStates;
  const [defaultState] = useState(initialState);
  const state = states.find((s) => s === params.state) ?? defaultState;
  const dead = !q && state === 'dead';
  const unfinished = !q && !!summary && !dead && ['open', ...groupStates].includes(state);
  // The rows and the bulk actions share this filter. It has only what the fields below show.
  const filter: JobFilter = {
    queue,
    partition,
    ...((dead || unfinished) && { consumerGroup: group }),
    ...(dead && { signature: params.signature }),
    ...(!unfinished && { from: utc(params.from), to: utc(params.to) }),
  };
  const retriable =
    summary?.waitingFor?.some((w) => w.reason === 'hold') ||
    (['open', 'retrying'].includes(state) && !!summary?.counts?.retrying);
  return (
    <>
      {summary && <Counts counts={summary.counts} current={state} />}
      {dead && <BulkReplays queue={queue} />}
      <Card>
        <Filters>
          <Input name="q" label="Search" placeholder="ID, payload text or error" initial={q} />
          {q && <Select name="in" label="Search in" options={searchFields} initial={params.in} />}
          <Select name="state" label="State" options={stateOptions(states, state, !!q)} initial={state} />
          {!summary && <Input name="queue" label="Queue" placeholder="All" initial={queue} />}
          {!summary && dead && <Input name="consumerGroup" label="Consumer group" placeholder="All" initial={group} />}
          {summary && group && (
            <Select
              key={summary.consumerGroups.length}
              name="consumerGroup"
              label={filter.consumerGroup ? 'Consumer group' : 'Counts of group'}
              options={labelled([...summary.consumerGroups, group], groupLabel)}
              initial={group}
            />
          )}
          <Input name="partition" label="Partition" placeholder="All" initial={partition} />
          {dead && (queue ?? filter.signature) && <ErrorFilter {...filter} />}
          {!unfinished && <Input name="from" label="From" type="datetime-local" initial={params.from} />}
          {!unfinished && <Input name="to" label="To" type="datetime-local" initial={params.to} />}
        </Filters>
        {q ? (
          <SearchResults
            text={q}
            field={params.in}
            state={isSingle(state) ? state : undefined}
            filter={filter}
            summary={summary}
          />
        ) : (
          <CursorPages<JobRows>
            url={withQuery('jobs', { ...filter, state })}
            interval={unfinished || (dead && !filter.signature) ? pace : slow}
            fetcher={fetchJobs}
            next={(page) => page.nextCursor}
          >
            {({ jobs, partial }) => (
              <>
                {partial && (
                  <Notice>This page ends at its size limit. Go to the next page or narrow the filters.</Notice>
                )}
                <JobTable
                  jobs={jobs}
                  group={filter.consumerGroup}
                  summary={summary}
                  remarks={children}
                  empty={<NoJobs state={state} />}
                >
                  {dead && jobs.length > 0 && can('admin') && <BulkActions filter={filter} />}
                  {unfinished && retriable && can('consumer') && <RetryAll filter={filter} />}
                </JobTable>
              </>
            )}
          </CursorPages>
        )}
      </Card>
    </>
  );
}

const labelled = (values: string[], label: (value: string) => string) =>
  Object.fromEntries(values.map((value) => [value, label(value)]));

const isSingle = (state: string) => state !== 'open' && state !== 'all';

/** In a search, both "open" and "all" mean any state. The selected one stays, so that ending the search restores its list. */
function stateOptions(states: string[], selected: string, searching: boolean) {
  if (!searching) return labelled(states, stateLabel);
  return { [isSingle(selected) ? 'all' : selected]: 'Any', ...labelled(states.filter(isSingle), stateLabel) };
}

const NoJobs = ({ state }: { state: string }) => (
  <Unmatched>
    <Empty title={`No ${state === 'all' ? 'stored' : stateLabel(state).toLowerCase()} jobs match these filters`}>
      {state !== 'all' && <a href={here({ state: 'all' })}>Show all stored jobs</a>}
    </Empty>
  </Unmatched>
);

const Counts = ({ counts, current }: { counts: JobPage['counts']; current: string }) => (
  <dl class="stats job-counts">
    {Object.entries(notes).map(([state, note]) => (
      <Stat
        key={state}
        label={sentence(state)}
        value={showCount(state, counts)}
        note={note}
        link={here({ state: state === current ? 'open' : state, q: null })}
        current={state === current}
      />
    ))}
  </dl>
);

function WhyWaiting({ wait: { reason, limit, partitions, until } }: { wait: JobWait }) {
  const where = plural(partitions, 'partition');
  const causes = {
    hold: `A handler has put ${where} on hold`,
    rateLimit: `Jobs in ${where} wait for the rate limit of ${limit}`,
    maxLeases: `Jobs in ${where} wait for a running job, because each may have ${plural(Number(limit), 'lease')}`,
  };
  return (
    <strong>
      {causes[reason]}
      {until && (
        <>
          , until <Time at={until} />
        </>
      )}
      .{' '}
    </strong>
  );
}
