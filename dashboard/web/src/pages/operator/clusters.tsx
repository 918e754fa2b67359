import { useMemo, useState } from 'preact/hooks';
import { api } from '../../api/client';
import { admin, type Cluster } from '../../api/control';
import { adminRoutes } from '../../api/demand';
import { useCellMaintenance } from '../../api/maintenance';
import { useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { plural } from '../../lib/format';
import { href, navigate, useParams, withQuery, type Params } from '../../lib/router';
import { FormButton, FormDialog, Opens } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, Input, type Values } from '../../ui/form';
import { CardPage, Page, Segmented } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { actions } from '../../ui/table';
import { Badge, Status } from '../../ui/values';
import { Limits } from '../cluster/limits';
import { InviteButton } from '../organization/cluster-roles';
import { Pauses } from '../cluster/paused';
import { useRightsPreview } from '../organization/rights';
import { confirmPlacement } from './capacity';
import { ChangePlanButton } from './change-plan';
import { MoveDialog } from './moves';
import { Overrides } from './overrides';
import { PlanSelect } from './plans';
import { DeleteResource, resourceHref, ResourceLink, ScheduledDeletion, SlugInput, StatusDialog } from './resource';

export function Clusters() {
  const { plan } = useParams();
  return (
    <CardPage
      title="Clusters"
      about={
        plan ? (
          <>
            On the plan {plan}. <a href={href('admin/clusters')}>Show all</a>
          </>
        ) : (
          'Each cluster has its own queues, keys and plan.'
        )
      }
      actions={<NewClusterButton />}
    >
      <ClusterList filter={{ plan }} />
    </CardPage>
  );
}

const statusOf = (c: Cluster) => (
  <>
    <Status of={c.status} />
    {c.tenant_status !== 'active' && (
      <>
        {' '}
        Tenant: <Status of={c.tenant_status} />
      </>
    )}
  </>
);

function planOf(cluster: Cluster) {
  const overrides = Object.keys(cluster.overrides).length + Object.keys(cluster.modes).length;
  return (
    <>
      <ResourceLink kind="plan" id={cluster.plan} />{' '}
      {overrides > 0 && <Badge tone="info">{plural(overrides, 'override')}</Badge>}
    </>
  );
}

export function ClusterList({ filter }: { filter: Params }) {
  return (
    <SearchList<Cluster>
      label="Clusters"
      rowId={(c) => c.id}
      url={withQuery(admin`/clusters`, filter)}
      columns={[
        { title: 'Cluster', cell: (c) => <ResourceLink kind="cluster" id={c.slug} /> },
        { title: 'Tenant', cell: (c) => c.tenant },
        { title: 'Plan', cell: planOf },
        { title: 'Cell', cell: (c) => c.cell },
        { title: 'Status', cell: statusOf },
        actions((c) => <InviteButton cluster={admin`/clusters/${c.slug}`} slug={c.slug} role="admin" />),
      ]}
    />
  );
}

export const NewClusterButton = ({ tenant }: { tenant?: string }) => (
  <Opens label="New cluster" kind="create">
    <NewCluster tenant={tenant} />
  </Opens>
);

function NewCluster({ tenant }: { tenant?: string }) {
  const [chosen, setChosen] = useState(tenant);
  const preview = useRightsPreview(chosen ? admin`/tenants/${chosen}/new-cluster-preview` : null);
  async function create(values: Values) {
    const cluster = await api.post<Cluster>(admin`/clusters`, {
      tenant,
      ...Object.fromEntries(values),
      cell: values.optional('cell'),
    });
    navigate(resourceHref({ kind: 'cluster', id: cluster.slug }));
    return confirmPlacement(cluster, 'Cluster created');
  }
  return (
    <FormDialog title="New cluster" submit="Create cluster" disabled={preview.pending} onSubmit={create}>
      {!tenant && (
        <Input
          name="tenant"
          label="Tenant"
          required
          hint="The tenant's slug."
          onChange={(e) => setChosen(e.currentTarget.value.trim())}
        />
      )}
      <SlugInput />
      <div class="fields">
        <PlanSelect />
        <Input name="cell" label="Cell" placeholder="The least loaded" />
      </div>
      {preview.notice}
    </FormDialog>
  );
}

export function ClusterDetail() {
  const { id = '', tab = 'levels' } = useParams();
  const url = admin`/clusters/${id}`;
  const query = useQuery<Cluster>(url);
  const cluster = query.data;
  const routes = useMemo(() => adminRoutes(id), [id]);
  const maintenance = useCellMaintenance(cluster?.cell);
  const saveSpread = (opened: Cluster) => (values: Values) =>
    patchShown(url, opened, { spread: values.number('spread') }).then(() => 'Spread changed');
  return (
    <Page
      title={id}
      parent={['Clusters', 'admin/clusters']}
      about={cluster && <Placement of={cluster} />}
      actions={
        cluster &&
        cluster.status !== 'deleting' && (
          <>
            <ChangePlanButton cluster={id} />
            <FormButton label="Change spread" onSubmit={saveSpread(cluster)}>
              <AmountInput
                name="spread"
                label="Spread"
                kind="count"
                min={1}
                required
                hint="How many of the cell's brokers serve this cluster, at most 256."
                initial={cluster.spread}
              />
            </FormButton>
            <Opens label="Change status">
              <StatusDialog kind="cluster" id={id} of={cluster} />
            </Opens>
            <Opens label="Move">
              <MoveDialog cluster={id} from={cluster.cell} />
            </Opens>
            <DeleteResource kind="cluster" id={id}>
              This permanently deletes the cluster with all its queues, messages and keys.
            </DeleteResource>
            <a class="button primary" href={href('', { cluster: cluster.slug })}>
              Open cluster
            </a>
          </>
        )
      }
    >
      <Loaded query={query}>
        {(c) => (
          <>
            <Pauses of={maintenance.data} />
            <ScheduledDeletion kind="cluster" id={id} of={c} />
            <Segmented param="tab" value={tab} options={{ levels: 'Limits', overrides: 'Overrides and shadow mode' }} />
            {tab === 'overrides' ? <Overrides cluster={c} /> : <Limits routes={routes} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

const Placement = ({ of: c }: { of: Cluster }) => (
  <span class="row placement">
    <span>{statusOf(c)}</span>
    {c.status_reason && <span>Reason: {c.status_reason}</span>}
    <span>
      Tenant <ResourceLink kind="tenant" id={c.tenant} />
    </span>
    <span>Plan {planOf(c)}</span>
    <span>
      Cell <ResourceLink kind="cell" id={c.cell} />
    </span>
  </span>
);
