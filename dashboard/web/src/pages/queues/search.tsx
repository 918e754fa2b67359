// A search is a series of bounded requests, each of which returns a cursor for the next. Stopping means sending no more.
import { SearchX } from 'lucide-preact';
import { useEffect, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { toApiError, type ApiError } from '../../api/http';
import { refreshCount } from '../../api/query';
import type { SearchMatch, SearchPage } from '../../api/queues';
import { count, plural } from '../../lib/format';
import { remember, useParams, visit, withQuery } from '../../lib/router';
import { Empty, Failure, Notice } from '../../ui/feedback';
import { pageSize, Table, type Column } from '../../ui/table';
import { Meter } from '../../ui/values';
import { Unmatched } from './unmatched';

interface Search {
  /** The latest response, with the matches of all responses. */
  page?: SearchPage;
  /** It runs until it has this many matches. */
  wanted: number;
  error?: ApiError;
}

/** The latest search, so that coming back from a match does not start it again, unless the match was changed. */
let latest: { key: string; search: Search } | undefined;

function useSearch(url: string) {
  const key = `${useParams().cluster ?? ''} ${refreshCount()} ${url}`;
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
      api.get<SearchPage>(withQuery(url, { cursor: page?.nextCursor, limit: wanted - found }), controller.signal).then(
        (next) => {
          if (controller.signal.aborted) return;
          setSearch({ wanted, page: { ...next, matches: [...(page?.matches ?? []), ...next.matches] } });
        },
        (failure: unknown) => {
          const error = toApiError(failure);
          if (controller.signal.aborted) return;
          if (error.status === 429) timer = window.setTimeout(step, error.retryAfterMs ?? 1000);
          else setSearch({ page, wanted: 0, error });
        },
      );
    };
    step();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [url, running, page, wanted, found]);
  const action: [label: string, next: Search] = running
    ? ['Stop', { page, wanted: 0 }]
    : complete
      ? ['Search again', { wanted: pageSize }]
      : ['Continue', { page, wanted: found + pageSize }];
  return { ...search, running, complete, label: action[0], act: () => setSearch(action[1]) };
}

/** Give it the URL as its key, so that another search starts afresh. */
export function SearchResults({ url, columns }: { url: string; columns: Column<SearchMatch>[] }) {
  const { page, error, running, complete, label, act } = useSearch(url);
  const { in: field } = useParams();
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
      {page && !page.payloadsSearched && !field && (
        <Notice>Only IDs are compared, because your role cannot read payloads.</Notice>
      )}
      {!!page?.unreadable && (
        <Notice tone="warn">Skipped {plural(page.unreadable, 'message')} that cannot be decoded or decrypted.</Notice>
      )}
      <Table
        label="Matches"
        rowId={(m) => m.id}
        rows={page?.matches ?? []}
        columns={columns}
        empty={
          complete ? (
            <Unmatched>
              <Empty icon={SearchX} title="No message found">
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
