import type { List } from '../api/control';
import { setParams, useParams, withQuery } from '../lib/router';
import { useSettled } from '../lib/settled';
import { CursorPages, NoMatches, SearchBox, Table, type TableProps } from './table';

type Props<T> = Omit<TableProps<T>, 'rows'> & { url: string; interval?: number; limit?: number };

/** A collection of the admin or console API, paged by the server. */
export function ListTable<T>({ url, interval, limit, ...table }: Props<T>) {
  return (
    <CursorPages<List<T>> url={url} interval={interval} limit={limit} param="after" next={(page) => page.next}>
      {(page) => <Table {...table} rows={page.items} />}
    </CursorPages>
  );
}

/** A ListTable that the server also searches. */
export function SearchList<T>({ url, empty, ...table }: Props<T>) {
  const { q = '' } = useParams();
  const settled = useSettled(q);
  return (
    <>
      <div class="toolbar">
        <SearchBox label={table.label} value={q} onInput={(q) => setParams({ q })} />
      </div>
      <ListTable {...table} url={withQuery(url, { q: settled })} empty={settled ? <NoMatches /> : empty} />
    </>
  );
}
