import { ArrowDown, ArrowUp, SearchX } from 'lucide-preact';
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { useQuery, type Query } from '../api/query';
import { count } from '../lib/format';
import { showName } from '../lib/names';
import { remember, setParams, useParams, visit, withQuery } from '../lib/router';
import { Empty, Loaded } from './feedback';
import { useSteadyRows } from './steady-rows';

export const pageSize = 50;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** A second, smaller line. */
  note?: (row: T) => ComponentChildren;
  kind?: 'numeric' | 'actions' | 'wrap';
  /** Makes the column sortable in a SearchTable. */
  value?: (row: T) => string | number;
}

export function numeric<T>(title: string, value: (row: T) => number, format = count): Column<T> {
  return { title, value, kind: 'numeric', cell: (row) => format(value(row)) };
}

/** A sortable column of names, each of which is a link. */
export function linked<T>(title: string, field: keyof T, to: (row: T) => string): Column<T> {
  const value = (row: T) => String(row[field]);
  return { title, value, cell: (row) => <a href={to(row)}>{showName(value(row))}</a> };
}

export const actions = <T,>(cell: Column<T>['cell']): Column<T> => ({ title: 'Actions', kind: 'actions', cell });

export interface TableProps<T> {
  label: string;
  columns: Column<T>[];
  rows: T[] | Query<T[]>;
  /** Identifies a row across reloads, by any value that JSON can encode. */
  rowId: (row: T) => unknown;
  empty?: ComponentChildren;
}

interface Sorting {
  title?: string;
  descending: boolean;
  toggle: (title: string) => void;
}

/** A row that has left the list keeps its place for a while, but its buttons do nothing. */
const goneRow = {
  class: 'gone',
  title: 'No longer in this list',
  onClickCapture: (event: Event) => (event.target as Element).closest('button') && event.stopPropagation(),
};

const whenLoaded = <T,>(rows: TableProps<T>['rows'], show: (rows: T[]) => ComponentChildren) =>
  Array.isArray(rows) ? show(rows) : <Loaded query={rows}>{show}</Loaded>;

export const Table = <T,>(table: TableProps<T>) => whenLoaded(table.rows, (rows) => <Rows {...table} rows={rows} />);

function Rows<T>({ label, columns, rows, rowId, empty, sorting }: TableProps<T> & { rows: T[]; sorting?: Sorting }) {
  const { shown, bodyProps } = useSteadyRows(rows, rowId);
  if (!shown.length) return <>{empty ?? <Empty title={`No ${label.toLowerCase()}`} />}</>;
  return (
    <div class="table" tabIndex={0} role="group" aria-label={label}>
      <table>
        <thead>
          <tr>
            {columns.map((column) => (
              <Header key={column.title} column={column} sorting={column.value && sorting} />
            ))}
          </tr>
        </thead>
        <tbody {...bodyProps}>
          {shown.map(({ id, row, gone }) => (
            <tr key={id} {...(gone && goneRow)}>
              {columns.map((c) => (
                <td key={c.title} data-label={c.title} class={c.kind}>
                  {c.cell(row)}
                  {c.note && <small>{c.note(row)}</small>}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function Header<T>({ column: { title, kind }, sorting }: { column: Column<T>; sorting?: Sorting }) {
  if (!sorting)
    return (
      <th scope="col" class={kind}>
        {kind === 'actions' ? <span class="visually-hidden">{title}</span> : title}
      </th>
    );
  const sorted = sorting.title === title;
  const [direction, Arrow] = sorting.descending
    ? (['descending', ArrowDown] as const)
    : (['ascending', ArrowUp] as const);
  return (
    <th scope="col" class={kind} aria-sort={sorted ? direction : undefined}>
      <button onClick={() => sorting.toggle(title)}>
        {title}
        {sorted && <Arrow />}
      </button>
    </th>
  );
}

function Pager({ text, previous, next }: { text: string; previous?: () => void; next?: () => void }) {
  if (!previous && !next) return null;
  return (
    <div class="pager row">
      <small>{text}</small>
      <button type="button" disabled={!previous} onClick={previous}>
        Previous
      </button>
      <button type="button" disabled={!next} onClick={next}>
        Next
      </button>
    </div>
  );
}

/** Pages through `total` rows by the query parameter "offset". */
export function OffsetPager({ offset, total }: { offset: number; total: number }) {
  const end = Math.min(offset + pageSize, total);
  return (
    <Pager
      text={`${count(offset + 1)}–${count(end)} of ${count(total)}`}
      previous={offset > 0 ? () => setParams({ offset: Math.max(0, offset - pageSize) }) : undefined}
      next={end < total ? () => setParams({ offset: end }) : undefined}
    />
  );
}

export const useOffset = () => Math.max(0, parseInt(useParams().offset ?? '') || 0);

export function SearchBox({
  label,
  value,
  onInput,
}: {
  label: string;
  value: string;
  onInput: (text: string) => void;
}) {
  const text = `Search ${label.toLowerCase()}`;
  return (
    <input
      type="search"
      aria-label={text}
      placeholder={text}
      value={value}
      onInput={(e) => onInput(e.currentTarget.value)}
    />
  );
}

export const NoMatches = () => (
  <Empty icon={SearchX} title="No matches">
    Try a different search.
  </Empty>
);

const collator = new Intl.Collator('en', { numeric: true });
const compare = (a: string | number, b: string | number) =>
  typeof a === 'number' && typeof b === 'number' ? a - b : collator.compare(String(a), String(b));

/** Released links sort by these former titles. */
const renamed: Partial<Record<string, string>> = {
  Pending: 'Backlog',
  Lag: 'Backlog',
  'In flight': 'Running',
  'Oldest unread': 'Backlog age',
};

/** Searches, sorts and pages a complete list in the browser, rendering one page. Its state is in the URL. */
export const SearchTable = <T,>(table: TableProps<T> & { text?: (row: T) => string }) =>
  whenLoaded(table.rows, (rows) => <SearchedRows {...table} rows={rows} />);

function SearchedRows<T>({ text, ...table }: TableProps<T> & { rows: T[]; text?: (row: T) => string }) {
  const { q = '', sort: named = '', order } = useParams();
  const sort = renamed[named] ?? named;
  const wanted = useOffset();
  if (!table.rows.length) return <Table {...table} />;

  const descending = order === 'desc';
  const rows = table.rows.filter((row) => !text || text(row).toLowerCase().includes(q.toLowerCase()));
  const value = table.columns.find((c) => c.title === sort)?.value;
  if (value) rows.sort((a, b) => compare(value(a), value(b)) * (descending ? -1 : 1));
  const offset = wanted < rows.length ? wanted : 0;
  const toggle = (title: string) =>
    setParams({ sort: title, order: title === sort && descending ? null : 'desc', offset: null });
  return (
    <>
      {text && (
        <div class="toolbar">
          <SearchBox label={table.label} value={q} onInput={(q) => setParams({ q, offset: null })} />
        </div>
      )}
      <Rows
        {...table}
        rows={rows.slice(offset, offset + pageSize)}
        empty={<NoMatches />}
        sorting={{ title: sort, descending, toggle }}
      />
      <OffsetPager offset={offset} total={rows.length} />
    </>
  );
}

export interface CursorPagesProps<P> {
  url: string;
  param?: string;
  /** Null for a route whose page size is fixed. */
  limit?: number | null;
  interval?: number;
  fetcher?: (url: string, signal: AbortSignal) => Promise<P>;
  next: (page: P) => string | null | undefined;
  children: (page: P) => ComponentChildren;
}

/** Loads a list from the server one page at a time. A new URL starts again at the first page, and Back keeps the page. */
export function CursorPages<P>({
  url,
  param = 'cursor',
  limit = pageSize,
  interval,
  fetcher,
  next,
  children,
}: CursorPagesProps<P>) {
  const [trail, setTrail] = useState(visit().trail);
  const cursors = trail?.url === url ? trail.cursors : [];
  function turnTo(cursors: string[]) {
    remember({ trail: { url, cursors } });
    setTrail({ url, cursors });
  }
  const query = useQuery<P>(withQuery(url, { limit, [param]: cursors.at(-1) }), interval, fetcher);
  const following = query.data && next(query.data);
  return (
    <>
      <Loaded query={query}>{children}</Loaded>
      <Pager
        text={`Page ${cursors.length + 1}`}
        previous={cursors.length ? () => turnTo(cursors.slice(0, -1)) : undefined}
        next={following ? () => turnTo([...cursors, following]) : undefined}
      />
    </>
  );
}

export interface Change {
  name: string;
  before: string;
  after: string;
}

export function Changes({ of }: { of: Change[] }) {
  return (
    <Table
      label="Changes"
      rows={of}
      rowId={(c) => c.name}
      columns={[
        { title: 'Setting', cell: (c) => c.name },
        { title: 'Now', cell: (c) => <span class="muted">{c.before}</span> },
        { title: 'After saving', cell: (c) => <strong>{c.after}</strong> },
      ]}
    />
  );
}
