// A search is a series of bounded requests, each of which returns a cursor for the next. Stopping means sending no more.
import { SearchX } from 'lucide-preact';
import { useEffect, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { toApiError, type ApiError } from '../../api/http';
import { distinct, errorsSearched, searchErrors } from '../../api/job-list';
import type { JobFilter, JobPage } from '../../api/jobs';
import { useRefreshCount } from '../../api/query';
import type { SearchPage } from '../../api/queues';
import { count, plural } from '../../lib/format';
import { remember, useParams, visit, withQuery } from '../../lib/router';
import { typingDelay } from '../../lib/settled';
import { Empty, Failure, Notice } from '../../ui/feedback';
import { pageSize } from '../../ui/table';
import { Meter } from '../../ui/values';
import { JobTable } from './job-table';
import { Unmatched } from './unmatched';

interface Search {
  /** The latest response, with the matches of all responses. */
  page?: SearchPage & { errorsLeft?: boolean };
  /** It runs until it has this many matches. */
  wanted: number;
  error?: ApiError;
}

/** The latest search, so that coming back from a match does not start it again, unless the match was changed. */
let latest: { key: string; search: Search } | undefined;

interface Terms {
  text: string;
  field?: string;
  filter: JobFilter;
}

async function continueSearch(
  { text, field, filter }: Terms,
  page: Search['page'],
  limit: number,
  signal: AbortSignal,
) {
  const url = withQuery('/api/v1/messages/search', { q: text, in: field, ...filter, cursor: page?.nextCursor, limit });
  const next = await api.get<SearchPage>(url, signal);
  const errors = page || field ? undefined : await searchErrors(text, filter, signal);
  const matches = distinct([...(page?.matches ?? []), ...next.matches, ...(errors?.jobs ?? [])]);
  return { ...next, matches, errorsLeft: errors?.partial ?? page?.errorsLeft };
}

function useSearch(key: string, initial: Terms) {
  const [terms] = useState(initial);
  const [search, setSearch] = useState<Search>(() =>
    latest?.key === key && visit().searched ? latest.search : { wanted: pageSize },
  );
  const { page, wanted } = search;
  const found = page?.matches.length ?? 0;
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
  const action: [label: string, next: Search] = running
    ? ['Stop', { page, wanted: 0 }]
    : complete
      ? ['Search again', { wanted: pageSize }]
      : ['Continue', { page, wanted: found + pageSize }];
  return { ...search, running, complete, label: action[0], act: () => setSearch(action[1]) };
}

/** Searches all states and groups. It starts afresh when the terms change, and after an action. */
export function SearchResults({ summary, ...terms }: Terms & { summary?: JobPage }) {
  const id = JSON.stringify([useParams().cluster, useRefreshCount(), terms]);
  return <Results key={id} id={id} terms={terms} summary={summary} />;
}

function Results({ id, terms, summary }: { id: string; terms: Terms; summary?: JobPage }) {
  const { page, error, running, complete, label, act } = useSearch(id, terms);
  const state = running ? 'Searching' : complete ? 'Search complete' : 'Search stopped';
  return (
    <>
      <div class="toolbar search-progress">
        <div>
          <strong>{state}</strong>
          {page && (
            <span class="muted">
              {' '}
              · {count(page.matches.length)} found in {count(page.scanned)}
              {!complete && ` of ${count(page.total)}`} {page.total === 1 ? 'message' : 'messages'}
            </span>
          )}
          <Meter label="Search progress" share={complete ? 1 : page?.total ? page.scanned / page.total : 0} />
        </div>
        <button type="button" onClick={act}>
          {label}
        </button>
      </div>
      {error && <Failure error={error} />}
      {page && !page.payloadsSearched && !terms.field && (
        <Notice>Only IDs and errors are compared, because your role cannot read payloads.</Notice>
      )}
      {!!page?.unreadable && (
        <Notice tone="warn">Skipped {plural(page.unreadable, 'message')} that cannot be decoded or decrypted.</Notice>
      )}
      <JobTable
        jobs={page?.matches ?? []}
        summary={summary}
        remarks={page?.errorsLeft && `Errors were compared for only ${errorsSearched} jobs of each state.`}
        empty={
          complete ? (
            <Unmatched>
              <Empty icon={SearchX} title="No job found">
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
