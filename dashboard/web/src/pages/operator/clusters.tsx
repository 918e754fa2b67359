import { useState } from 'preact/hooks';
import { api } from '../../api/client';
import { admin, type Cluster, type Plan } from '../../api/control';
import { etagOf } from '../../api/http';
import { useCellMaintenance } from '../../api/maintenance';
import { useQuery } from '../../api/query';
import { plural } from '../../lib/format';
import { href, navigate, useParams, withQuery, type Params } from '../../lib/router';
import { Confirm, FormButton, FormDialog, openDialog, Opens } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, Form, Input, type Values } from '../../ui/form';
import { FactsCard, CardPage, Page, Segmented } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { actions, Changes } from '../../ui/table';
import { Badge, Status } from '../../ui/values';
import { Levels } from '../cluster/limits';
import { InviteButton } from '../organization/cluster-roles';
import { Pauses } from '../cluster/paused';
import { useRightsPreview } from '../organization/rights';
import { confirmPlacement } from './capacity';
import { ChangePlanButton } from './change-plan';
import { describeSettings, differences, LimitEditor, readSettings } from './limit-editor';
import { PlanPreview } from './plan-preview';
import { MoveDialog } from './moves';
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
  const maintenance = useCellMaintenance(cluster?.cell);
  const saveSpread = (values: Values) =>
    api.patch(url, { spread: values.number('spread') }, cluster).then(() => 'Spread changed');
  return (
    <Page
      title={id}
      parent={['Clusters', 'admin/clusters']}
      actions={
        cluster &&
        cluster.status !== 'deleting' && (
          <>
            <ChangePlanButton cluster={id} />
            <FormButton label="Change spread" onSubmit={saveSpread}>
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
            <FactsCard
              of={{
                Status: statusOf(c),
                ...(c.status_reason && { Reason: c.status_reason }),
                Tenant: <ResourceLink kind="tenant" id={c.tenant} />,
                Plan: planOf(c),
                Cell: <ResourceLink kind="cell" id={c.cell} />,
              }}
            />
            <Segmented
              param="tab"
              value={tab}
              options={{ levels: 'Live levels', overrides: 'Overrides and shadow mode' }}
            />
            {tab === 'overrides' ? (
              <Overrides url={url} cluster={c} />
            ) : (
              <Levels url={`${url}/effective`} refusals={href('admin/refusals', { of: c.slug })} />
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Overrides({ url, cluster }: { url: string; cluster: Cluster }) {
  const current = { ...cluster, limits: cluster.overrides };
  function review(values: Values) {
    const next = readSettings(values, current, 'overrides');
    const { limits: overrides, ...policies } = next;
    const patch = { overrides, ...policies };
    openDialog(
      <Confirm
        title="Review changes"
        target={{ Cluster: cluster.slug }}
        count="1 cluster"
        harmless
        submit="Save overrides"
        wide
        onSubmit={() => api.patch(url, patch, cluster).then(() => 'Overrides saved')}
      >
        <Changes of={differences(describeSettings(current, 'overrides'), describeSettings(next, 'overrides'))} />
        <PlanPreview url={`${url}/preview`} patch={patch} />
      </Confirm>,
    );
  }
  return (
    <Loaded query={useQuery<Plan>(admin`/plans/${cluster.plan}`)}>
      {(plan) => (
        <Form key={etagOf(cluster)} submit="Review changes" onSubmit={review}>
          <LimitEditor current={current} plan={plan} />
        </Form>
      )}
    </Loaded>
  );
}
