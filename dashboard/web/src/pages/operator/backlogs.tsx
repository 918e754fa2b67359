// The backlogs of all clusters. The server ranks them, largest first.
import { admin } from '../../api/control';
import { slow } from '../../api/query';
import { groupLabel } from '../../api/queues';
import { count, duration } from '../../lib/format';
import { showName } from '../../lib/names';
import { href, useParams, withQuery } from '../../lib/router';
import { Empty } from '../../ui/feedback';
import { Filters, Input } from '../../ui/form';
import { CardPage } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { Ago } from '../../ui/values';
import { ResourceLink } from './resource';

interface Backlog {
  cluster: string;
  tenant: string;
  queue: string;
  pending: number;
  delayed: number;
  dead_letters: number;
  oldest_seconds: number;
  oldest_group?: string;
  measured_at: string;
}

export function OperatorBacklogs() {
  const { tenant, of: cluster } = useParams();
  return (
    <CardPage title="Backlogs" about="Queues with unfinished or dead jobs in all clusters, the largest backlog first.">
      <Filters submit="Filter">
        <Input name="tenant" label="Tenant" placeholder="All" initial={tenant} />
        <Input name="of" label="Cluster" placeholder="All" initial={cluster} />
      </Filters>
      <ListTable<Backlog>
        label="Backlogs"
        url={withQuery(admin`/backlogs`, { tenant, cluster })}
        interval={slow}
        rowId={(b) => [b.cluster, b.queue]}
        empty={<Empty title="No backlogs" />}
        columns={[
          {
            title: 'Cluster',
            cell: (b) => <ResourceLink kind="cluster" id={b.cluster} />,
            note: (b) => `Tenant ${b.tenant}`,
          },
          {
            title: 'Queue',
            cell: ({ cluster, queue }) => <a href={href('queues/detail', { cluster, queue })}>{showName(queue)}</a>,
          },
          { title: 'Backlog', kind: 'numeric', cell: (b) => count(b.pending) },
          {
            title: 'Backlog age',
            kind: 'numeric',
            cell: (b) => (b.pending ? duration(b.oldest_seconds) : '–'),
            note: (b) => b.oldest_group && `for ${groupLabel(b.oldest_group)}`,
          },
          { title: 'Delayed', kind: 'numeric', cell: (b) => count(b.delayed) },
          { title: 'Dead letters', kind: 'numeric', cell: (b) => count(b.dead_letters) },
          { title: 'Measured', cell: (b) => <Ago at={b.measured_at} /> },
        ]}
      />
    </CardPage>
  );
}
