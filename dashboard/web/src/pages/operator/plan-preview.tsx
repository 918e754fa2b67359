import { useCallback, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { admin } from '../../api/control';
import { limitOf } from '../../api/limits';
import { useQuery } from '../../api/query';
import { count, plural, sentence } from '../../lib/format';
import { Loaded, Notice } from '../../ui/feedback';
import { Table } from '../../ui/table';
import { Badge, Time } from '../../ui/values';

interface Impact {
  cluster: string;
  limit: string;
  allowed: number;
  peak: number;
  over_now: boolean;
  refused: number;
  refused_before: number;
  delayed: number;
  seconds?: number;
  last_at?: string;
}

interface Preview {
  clusters: number;
  items: Impact[];
  warnings: string[];
}

const firstRows = 20;

/** Shows the clusters that saving `patch` would restrict. */
export function PlanPreview({ code, patch }: { code: string; patch: object }) {
  const fetcher = useCallback((url: string) => api.post<Preview>(url, patch), [patch]);
  return (
    <Loaded query={useQuery(admin`/plans/${code}/preview`, undefined, fetcher)}>
      {(preview) => (
        <>
          {preview.warnings.map((warning) => (
            <Notice key={warning} tone="warn">
              {warning}
            </Notice>
          ))}
          {preview.items.length ? (
            <Affected {...preview} />
          ) : (
            <Notice tone="good">No affected cluster found in the last 24 hours.</Notice>
          )}
        </>
      )}
    </Loaded>
  );
}

function Affected({ clusters, items }: Preview) {
  const [shown, setShown] = useState(firstRows);
  const limit = (i: Impact) => limitOf({ name: i.limit });
  return (
    <>
      <Notice tone="warn">
        Going by the last 24 hours, this would restrict {count(new Set(items.map((i) => i.cluster)).size)} of{' '}
        {plural(clusters, 'cluster')}.
      </Notice>
      <Table<Impact>
        label="Affected clusters"
        rows={items.toSorted((a, b) => +b.over_now - +a.over_now || b.refused - a.refused).slice(0, shown)}
        columns={[
          { title: 'Cluster', cell: (i) => <strong>{i.cluster}</strong> },
          { title: 'Limit', cell: (i) => sentence(limit(i).label).replace(':', ': ') },
          { title: 'Allowed', kind: 'numeric', cell: (i) => limit(i).kind.format(i.allowed) },
          { title: 'Peak', kind: 'numeric', cell: (i) => limit(i).kind.format(i.peak) },
          { title: 'Effect', cell: (i) => <Effect {...i} /> },
        ]}
      />
      {shown < items.length && (
        <button type="button" onClick={() => setShown(items.length)}>
          Show all {count(items.length)}
        </button>
      )}
    </>
  );
}

function Effect(i: Impact) {
  return (
    <>
      {i.over_now && <Badge tone="bad">Already over</Badge>}
      {i.refused > 0 && (
        <div>
          {plural(i.refused, 'request')} refused (now {count(i.refused_before)})
        </div>
      )}
      {i.delayed > 0 && <div>{plural(i.delayed, 'request')} delayed</div>}
      {i.last_at && (
        <small>
          {i.seconds ? `During ${plural(i.seconds, 'second')}, last` : 'Last'} on <Time at={i.last_at} />
        </small>
      )}
    </>
  );
}
