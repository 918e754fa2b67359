import { useCallback, useEffect, useState } from 'preact/hooks';
import { money, type Estimate } from '../../api/billing';
import { api } from '../../api/client';
import { toApiError } from '../../api/http';
import { limitOf, withLabels } from '../../api/limits';
import { useQuery } from '../../api/query';
import { count, plural, sentence } from '../../lib/format';
import { Loaded, Notice } from '../../ui/feedback';
import { Table, type Column, type TableProps } from '../../ui/table';
import { Badge, TimeNote } from '../../ui/values';

interface Impact {
  cluster: string;
  limit: string;
  allowed: number;
  unlimited?: boolean;
  peak: number;
  over_now: boolean;
  refused: number;
  refused_before: number;
  delayed: number;
  seconds?: number;
  last_at?: string;
}

interface CostChange {
  cluster: string;
  currency: string;
  before: Estimate;
  after: Estimate;
}

export interface Preview {
  clusters: number;
  items: Impact[];
  remaining: Impact[];
  costs?: CostChange[];
  warnings: string[];
}

const firstRows = 20;

interface Props {
  /** A preview route. */
  url: string;
  /** Must keep its identity between renders. */
  patch: object;
  /** Receives the patch once its preview has loaded or failed. */
  onSettled?: (patch: object) => void;
}

const checked = new WeakMap<object, Preview>();

/** Loads a preview before its dialog opens, so that the form gets the error about a field. PlanPreview reuses it. */
export async function checkPatch(url: string, patch: object) {
  try {
    checked.set(patch, await api.post<Preview>(url, patch));
  } catch (failure) {
    if (toApiError(failure).field) throw failure; // otherwise the dialog tries again, and still allows saving
  }
}

async function loadPreview(url: string, patch: object) {
  const preview = checked.get(patch);
  checked.delete(patch);
  return preview ?? api.post<Preview>(url, patch);
}

/** Shows what saving `patch` would cost and restrict, and which refusals would remain. */
export function PlanPreview({ url, patch, onSettled }: Props) {
  const fetcher = useCallback((url: string) => loadPreview(url, patch), [patch]);
  const query = useQuery(url, undefined, fetcher);
  const settled = !!(query.data ?? query.error);
  useEffect(() => {
    if (settled) onSettled?.(patch);
  }, [settled, patch, onSettled]);
  return <Loaded query={query}>{(preview) => <PreviewResult {...preview} />}</Loaded>;
}

export const PreviewResult = (preview: Preview) => (
  <>
    {preview.warnings.map((warning) => (
      <Notice key={warning} tone="warn">
        {withLabels(warning)}
      </Notice>
    ))}
    {preview.costs && <Costs rows={preview.costs} />}
    <Verdict {...preview} />
    <Impacts {...preview} />
  </>
);

function FirstRows<T>({ rows, ...table }: TableProps<T> & { rows: T[] }) {
  const [shown, setShown] = useState(firstRows);
  return (
    <>
      <Table {...table} rows={rows.slice(0, shown)} />
      {shown < rows.length && (
        <button type="button" onClick={() => setShown(rows.length)}>
          Show all {count(rows.length)}
        </button>
      )}
    </>
  );
}

function Costs({ rows }: { rows: CostChange[] }) {
  const compare = (title: string, field: keyof Estimate): Column<CostChange>[] => [
    { title: `${title} now`, kind: 'numeric', cell: (c) => money(c.before[field], c.currency) },
    { title: `${title} after`, kind: 'numeric', cell: (c) => <strong>{money(c.after[field], c.currency)}</strong> },
  ];
  return (
    <>
      <Notice tone="warn">
        This affects what {plural(clustersIn(rows), 'cluster')} will pay. The estimates assume the usage of the last
        seven days.
      </Notice>
      <FirstRows<CostChange>
        label="Cost before and after"
        rowId={(c) => c.cluster}
        rows={rows}
        columns={[
          { title: 'Cluster', cell: (c) => <strong>{c.cluster}</strong> },
          ...compare('This month', 'this_month'),
          ...compare('Full month', 'full_month'),
        ]}
      />
    </>
  );
}

/** A count that has reached its limit has no predicted refusals, but cannot grow. */
const isFull = (i: Impact) => !i.unlimited && !i.refused_before && i.peak === i.allowed;
const restricts = (i: Impact) => i.over_now || i.refused + i.delayed > 0 || isFull(i);
const clustersIn = (rows: { cluster: string }[]) => new Set(rows.map((i) => i.cluster)).size;

function Verdict({ clusters, items, remaining, costs }: Preview) {
  const still = clustersIn(remaining.filter(restricts));
  if (items.length)
    return (
      <Notice tone="warn">
        Going by the last 24 hours, this would restrict {count(clustersIn(items))} of {plural(clusters, 'cluster')} more
        than now.
      </Notice>
    );
  if (still)
    return (
      <Notice tone="warn">
        Going by the last 24 hours, {clusters === 1 ? 'the cluster' : plural(still, 'cluster')} would still be
        restricted.
      </Notice>
    );
  if (costs && !remaining.length) return <p>No limit would have refused more in the last 24 hours.</p>;
  return (
    <Notice tone="good">
      {remaining.length
        ? 'Going by the last 24 hours, these limits would no longer refuse anything.'
        : 'No affected cluster found in the last 24 hours.'}
    </Notice>
  );
}

const worstFirst = (a: Impact, b: Impact) => +b.over_now - +a.over_now || b.refused - a.refused;

function Impacts({ items, remaining }: Preview) {
  const rows = [...items.toSorted(worstFirst), ...remaining.toSorted(worstFirst)];
  const limit = (i: Impact) => limitOf({ name: i.limit });
  if (!rows.length) return null;
  return (
    <FirstRows<Impact>
      label="Affected clusters"
      rowId={(i) => [i.cluster, i.limit]}
      rows={rows}
      columns={[
        { title: 'Cluster', cell: (i) => <strong>{i.cluster}</strong> },
        { title: 'Limit', cell: (i) => sentence(limit(i).label).replace(':', ': ') },
        {
          title: 'Allowed',
          kind: 'numeric',
          cell: (i) => (i.unlimited ? 'Unlimited' : limit(i).kind.format(i.allowed)),
        },
        { title: 'Peak', kind: 'numeric', cell: (i) => limit(i).kind.format(i.peak) },
        { title: 'Effect', cell: (i) => <Effect {...i} /> },
      ]}
    />
  );
}

function Effect(i: Impact) {
  if (!restricts(i))
    return (
      <Badge tone="good">
        {i.refused_before ? `None refused (now ${count(i.refused_before)})` : 'Within the limit'}
      </Badge>
    );
  return (
    <>
      {isFull(i) && <Badge tone="warn">At the limit</Badge>}
      {i.over_now && <Badge tone="bad">Already over</Badge>}
      {i.refused > 0 && (
        <div>
          {plural(i.refused, 'request')} refused (now {count(i.refused_before)})
        </div>
      )}
      {i.delayed > 0 && <div>{plural(i.delayed, 'request')} delayed</div>}
      <TimeNote label={i.seconds ? `During ${plural(i.seconds, 'second')}, last on` : 'Last on'} at={i.last_at} />
    </>
  );
}
