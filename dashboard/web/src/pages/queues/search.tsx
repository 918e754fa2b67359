// A search is a series of bounded requests, each of which returns a cursor for the next. Stopping means sending no more.
import { SearchX } from 'lucide-preact';
import { useEffect, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { toApiError, type ApiError } from '../../api/http';
import { distinct, errorsSearched, searchErrors, type JobRows } from '../../api/job-list';
import type { JobFilter, JobPage } from '../../api/jobs';
import { refresh, useQuery, useRefreshCount } from '../../api/query';
import type { SearchPage } from '../../api/queues';
import { count, plural } from '../../lib/format';
import { here, remember, useParams, visit, withQuery } from '../../lib/router';
import { typingDelay } from '../../lib/settled';
import { Empty, Failure, Notice } from '../../ui/feedback';
import { pageSize } from '../../ui/table';
import { Meter } from '../../ui/values';
import { JobTable } from './job-table';
import { Unmatched } from './unmatched';

interface Search {
  /** The latest response, with the matches of all responses, and the number of those in other states. */
  page?: SearchPage & { dropped: number };
  /** It runs until its progress has reached this. */
  wanted: number;
  error?: ApiError;
}

const largestStep = 100;

/** Dropped matches count too, so that a common text stops after a thousand instead of reading the whole queue. */
const progress = (page: Search['page']) => (page ? page.matches.length + Math.floor(page.dropped / 20) : 0);

/** The latest search, so that coming back from a match does not start it again, unless the match was changed. */
let latest: { key: string; search: Search } | undefined;

interface Terms {
  text: string;
  field?: string;
  /** If set, matches in other states are dropped. */
  state?: string;
  filter: JobFilter;
}

async function continueSearch(terms: Terms, page: Search['page'], missing: number, signal: AbortSignal) {
  const { text, field, state, filter } = terms;
  const limit = state ? largestStep : missing; // the server's limit counts the matches in all states
  const url = withQuery('/api/v1/messages/search', { q: text, in: field, ...filter, cursor: page?.nextCursor, limit });
  const next = await api.get<SearchPage>(url, signal);
  const matches = next.matches.filter((job) => !state || job.state === state);
  const dropped = (page?.dropped ?? 0) + next.matches.length - matches.length;
  return { ...next, dropped, matches: distinct([...(page?.matches ?? []), ...matches]) };
}

/** Compares the errors of the jobs in one state. It runs beside the search, so that neither waits for the other. */
function useErrorMatches(state: string, terms: Terms) {
  const wanted = !terms.field && (terms.state ?? state) === state;
  const url = wanted ? withQuery('errors', { q: terms.text, ...terms.filter, state }) : null;
  const query = useQuery<JobRows>(url, undefined, searchErrors);
  return { ...query, loading: wanted && !query.data && !query.error };
}

function useSearch(key: string, initial: Terms) {
  const [terms] = useState(initial);
  const [search, setSearch] = useState<Search>(() =>
    latest?.key === key && visit().searched ? latest.search : { wanted: pageSize },
  );
  const { page, wanted } = search;
  const found = progress(page);
  const complete = page?.nextCursor === null;
  const running = !complete && found < wanted;
  useEffect(() => {
    latest = { key, search };
    remember({ searched: true });
  }, [key, search]);
  useEffect(() => {
    if (!running) return;
    const controller = new AbortController();
    let timer: number | undefined;
    const step = () => {
      continueSearch(terms, page, wanted - found, controller.signal).then(
        (next) => {
          if (controller.signal.aborted) return;
          setSearch({ wanted, page: next });
        },
        (failure: unknown) => {
          const error = toApiError(failure);
          if (controller.signal.aborted) return;
          if (error.status === 429) timer = window.setTimeout(step, error.retryAfterMs ?? 1000);
          else setSearch({ page, wanted: 0, error });
        },
      );
    };
    timer = window.setTimeout(step, typingDelay());
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [terms, running, page, wanted, found]);
  const stop = () => setSearch({ page, wanted: 0 });
  const resume = () => setSearch({ page, wanted: found + pageSize });
  const [label, act] = running ? ['Stop', stop] : complete ? ['Search again', refresh] : ['Continue', resume];
  return { ...search, running, complete, label, act };
}

/** Searches all groups. It starts afresh when the terms change, and after an action. */
export function SearchResults({ summary, ...terms }: Terms & { summary?: JobPage }) {
  const id = JSON.stringify([useParams().cluster, useRefreshCount(), terms]);
  return <Results key={id} id={id} terms={terms} summary={summary} />;
}

function Results({ id, terms, summary }: { id: string; terms: Terms; summary?: JobPage }) {
  const { page, error, running, complete, label, act } = useSearch(id, terms);
  const errors = [useErrorMatches('retrying', terms), useErrorMatches('dead', terms)];
  const jobs = distinct([...(page?.matches ?? []), ...errors.flatMap((part) => part.data?.jobs ?? [])]);
  const comparing = errors.some((part) => part.loading);
  const notCompared = errors.find((part) => part.error)?.error;
  const partlyCompared = page?.payloadsSearched && errors.some((part) => part.data?.nextCursor);
  const state = running || comparing ? 'Searching' : complete ? 'Search complete' : 'Search stopped';
  return (
    <>
      <div class="toolbar search-progress">
        <div>
          <strong>{state}</strong>
          {page && (
            <span class="muted">
              {' '}
              · {count(jobs.length)} found
              {!complete && ` in ${count(page.scanned)} of ${plural(page.total, 'message')}`}
            </span>
          )}
          <Meter label="Search progress" share={complete ? 1 : page?.total ? page.scanned / page.total : 0} />
        </div>
        <button type="button" onClick={act}>
          {label}
        </button>
      </div>
      {error && <Failure error={error} />}
      {!!page?.dropped && (
        <Notice action={<a href={here({ state: 'all' })}>Show all states</a>}>
          {plural(page.dropped, 'more job')} matched in other states. A job counts where it has fared worst among the
          groups.
        </Notice>
      )}
      {notCompared && <Notice tone="warn">Some errors were not compared: {notCompared.message}</Notice>}
      {page && !page.payloadsSearched && !terms.field && (
        <Notice>
          Only IDs are compared. Payloads and errors are not searched, because your role cannot read them.
        </Notice>
      )}
      {!!page?.unreadable && (
        <Notice tone="warn">Skipped {plural(page.unreadable, 'message')} that cannot be decoded or decrypted.</Notice>
      )}
      <JobTable
        jobs={jobs}
        summary={summary}
        remarks={partlyCompared && `Errors were compared for only ${errorsSearched} jobs of each state.`}
        empty={
          complete && !comparing ? (
            <Unmatched>
              <Empty icon={SearchX} title={terms.state ? `No ${terms.state} job found` : 'No job found'}>
                Ephemeral queues and messages that retention has removed are not searched.
              </Empty>
            </Unmatched>
          ) : (
            <></>
          )
        }
      />
    </>
  );
}
