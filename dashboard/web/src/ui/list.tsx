import { setParams, useParams, withQuery } from '../lib/router';
import { noteTyping } from '../lib/settled';
import { CursorPages, NoMatches, SearchBox, Table, type CursorPagesProps, type TableProps } from './table';

/** The member of a response that holds its rows. */
type Field = 'items' | 'rows' | 'namespaces' | 'partitions' | 'schedules';
type Page<T> = Record<Field, T[]> & { next?: string | null; nextAfter?: string | null };
type Source<T> = Pick<CursorPagesProps<Page<T>>, 'url' | 'interval' | 'limit' | 'fetcher'> & { field?: Field };
type Props<T> = Omit<TableProps<T>, 'rows'> & Source<T>;

/** A collection that the server pages by the parameter "after". */
export function ListTable<T>({ label, columns, rowId, empty, field = 'items', ...source }: Props<T>) {
  return (
    <CursorPages<Page<T>> {...source} param="after" next={(page) => page.next ?? page.nextAfter}>
      {(page) => <Table label={label} columns={columns} rowId={rowId} empty={empty} rows={page[field]} />}
    </CursorPages>
  );
}

/** A ListTable that the server also searches. */
export function SearchList<T>({ url, empty, ...table }: Props<T>) {
  const { q = '' } = useParams();
  return (
    <>
      <div class="toolbar" onInput={noteTyping}>
        <SearchBox label={table.label} value={q} onInput={(q) => setParams({ q })} />
      </div>
      <ListTable {...table} url={withQuery(url, { q })} empty={q ? <NoMatches /> : empty} />
    </>
  );
}
