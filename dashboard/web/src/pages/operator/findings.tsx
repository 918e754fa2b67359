// The findings of all clusters. The server ranks them, worst first.
import { admin } from '../../api/control';
import { limitOf } from '../../api/limits';
import { maintenanceInterval } from '../../api/maintenance';
import { ago } from '../../lib/format';
import { withQuery } from '../../lib/router';
import { Empty } from '../../ui/feedback';
import { Card, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { Badge } from '../../ui/values';
import { resourceHref, ResourceLink } from './resource';

export interface ClusterFinding {
  id: string;
  cluster: string;
  tenant: string;
  severity: 'critical' | 'warning';
  text: string;
  limit?: string;
  last_seen_at?: string;
  link: string;
}

export const toneOf = (f: ClusterFinding) => (f.severity === 'critical' ? 'bad' : 'warn');

/** Refusals that have stopped are warnings, and say when they did. */
export const textOf = (f: ClusterFinding) =>
  f.last_seen_at && f.severity === 'warning' ? `${f.text}, the last one ${ago(f.last_seen_at)}` : f.text;

/** An operator changes a limit on the operator's page of the cluster. */
export const linkOf = (f: ClusterFinding) =>
  f.limit
    ? withQuery(resourceHref({ kind: 'cluster', id: f.cluster }), { limit: limitOf({ name: f.limit }).name })
    : f.link;

export const OperatorFindings = () => (
  <Page title="Findings" about="What needs attention in all clusters, worst first.">
    <Card>
      <ListTable<ClusterFinding>
        label="Findings"
        url={admin`/findings`}
        interval={maintenanceInterval}
        rowId={(f) => [f.cluster, f.id]}
        empty={<Empty title="No findings" />}
        columns={[
          {
            title: 'Cluster',
            cell: (f) => <ResourceLink kind="cluster" id={f.cluster} />,
            note: (f) => `Tenant ${f.tenant}`,
          },
          {
            title: 'Severity',
            cell: (f) => <Badge tone={toneOf(f)}>{f.severity === 'critical' ? 'Critical' : 'Warning'}</Badge>,
          },
          { title: 'Finding', kind: 'wrap', cell: (f) => <a href={linkOf(f)}>{textOf(f)}</a> },
        ]}
      />
    </Card>
  </Page>
);
