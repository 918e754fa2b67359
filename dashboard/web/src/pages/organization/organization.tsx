import { Boxes } from 'lucide-preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import { describePrice, type Offer } from '../../api/billing';
import { api } from '../../api/client';
import { path } from '../../api/http';
import { needsPayment, openPaymentPage, useChosenPlan } from '../../api/payment';
import { useQuery } from '../../api/query';
import { currentCluster } from '../../api/session';
import { sentence } from '../../lib/format';
import { href, navigate, setParams, useParams } from '../../lib/router';
import { FormDialog, openDialog, Opens } from '../../ui/dialog';
import { Empty, Loaded, Notice } from '../../ui/feedback';
import { Input, Select, type Values } from '../../ui/form';
import { Card, Page } from '../../ui/layout';
import { ListTable } from '../../ui/list';
import { SupportLink } from '../../ui/support';
import { actions } from '../../ui/table';
import { Badge, Status, Time, TimeNote } from '../../ui/values';
import { DeleteDialog, UndoDeletion } from './deletion';
import { useRightsPreview } from './rights';

interface State {
  slug: string;
  status: string;
  status_reason?: string;
  delete_at?: string;
}

interface Tenant extends State {
  name: string;
  undo_days: number;
  max_clusters: number;
  counted_clusters: number;
  priced_clusters: string[];
  plans: Offer[];
  obstacle?: string;
}

interface Cluster extends State {
  plan: string;
  place_freed?: boolean;
  created_at: string;
}

const base = '/api/console';

export function Organization() {
  // The address can name a cluster that has been deleted since.
  const stale = !!useParams().cluster && !currentCluster();
  useLayoutEffect(() => {
    if (stale) setParams({ cluster: undefined });
  }, [stale]);
  const query = useQuery<Tenant>(stale ? null : `${base}/tenant`);
  return (
    <Page
      title="Organization"
      about={query.data?.name}
      actions={<a href={href('people')}>People, owners and billing access</a>}
    >
      <Loaded query={query}>
        {(tenant) => (
          <>
            {!currentCluster() && tenant.status !== 'active' && (
              <Notice tone="warn">
                This account is not active. {tenant.status_reason} <SupportLink />
              </Notice>
            )}
            <Clusters tenant={tenant} />
            <Closing tenant={tenant} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Clusters({ tenant }: { tenant: Tenant }) {
  useChosenPlan(tenant.plans, (plan, name) => openDialog(<NewCluster tenant={tenant} chosen={plan} name={name} />));
  return (
    <Card
      title="Clusters"
      about={`${tenant.counted_clusters} of ${tenant.max_clusters} used. Each has its own queues, keys, members and plan.`}
      actions={
        <Opens label="New cluster" kind="create">
          <NewCluster tenant={tenant} chosen={tenant.plans[0]} />
        </Opens>
      }
    >
      <ListTable<Cluster>
        label="Clusters"
        rowId={(c) => c.slug}
        url={`${base}/clusters`}
        empty={<Empty icon={Boxes} title="No clusters" />}
        columns={[
          { title: 'Cluster', cell: (c) => <a href={href('', { cluster: c.slug })}>{c.slug}</a> },
          { title: 'Plan', cell: (c) => tenant.plans.find((p) => p.code === c.plan)?.name ?? c.plan },
          { title: 'Status', cell: (c) => <ClusterStatus {...c} delete_at={c.delete_at ?? tenant.delete_at} /> },
          { title: 'Created', cell: (c) => <Time at={c.created_at} /> },
          actions((c) => c.status !== 'deleting' && !tenant.delete_at && <ClusterAction cluster={c} tenant={tenant} />),
        ]}
      />
    </Card>
  );
}

const ClusterStatus = ({ status, delete_at, place_freed }: Cluster) =>
  delete_at && status !== 'deleting' ? (
    <>
      <Badge tone="warn">Deletion scheduled</Badge>
      <TimeNote at={delete_at} />
      {place_freed && <small>Does not count towards your limit</small>}
    </>
  ) : (
    <Status of={status} />
  );

function ClusterAction({ cluster, tenant }: { cluster: Cluster; tenant: Tenant }) {
  const { slug } = cluster;
  const url = base + path`/clusters/${slug}`;
  if (cluster.delete_at) return <UndoDeletion label="Undo deletion" url={url} />;
  return (
    <Opens label="Delete" kind="danger">
      <DeleteDialog url={url} tenant={tenant} cluster={cluster}>
        This deletes <strong>{slug}</strong> with its queues, messages and keys.
      </DeleteDialog>
    </Opens>
  );
}

function NewCluster({ tenant, chosen, name }: { tenant: Tenant; chosen?: Offer; name?: string }) {
  const [plan, setPlan] = useState(chosen);
  const preview = useRightsPreview(`${base}/new-cluster-preview`);
  async function create(values: Values) {
    const body = { name: values.text('name'), plan: values.text('plan') };
    if (needsPayment(plan))
      return openPaymentPage('organization', { ...body, name: body.name.replaceAll(/[^\w-]/g, '').slice(0, 20) });
    const { slug } = await api.post<Cluster>(`${base}/clusters`, body);
    navigate(href('start', { cluster: slug }));
    return 'Cluster created';
  }
  return (
    <FormDialog
      title="New cluster"
      submit={needsPayment(plan) ? 'Continue to payment' : 'Create cluster'}
      disabled={!!tenant.obstacle || preview.pending}
      onSubmit={create}
    >
      {tenant.obstacle ? (
        <Notice tone="warn">
          {sentence(tenant.obstacle)}. <SupportLink />
        </Notice>
      ) : (
        <>
          <Input
            name="name"
            label="Name"
            required
            initial={name ?? (tenant.counted_clusters ? '' : 'main')}
            placeholder="staging"
            hint={`Lower-case letters, digits and hyphens. It is added to “${tenant.slug}-”, and cannot be changed.`}
          />
          <Select
            name="plan"
            label="Plan"
            initial={chosen?.code}
            hint={describePrice(plan?.price)}
            options={Object.fromEntries(tenant.plans.map((p) => [p.code, p.name]))}
            onChange={(code) => setPlan(tenant.plans.find((p) => p.code === code))}
          />
          {preview.notice}
          {preview.data?.warning && <p>To restore their access, make them admins of the new cluster.</p>}
        </>
      )}
    </FormDialog>
  );
}

function Closing({ tenant }: { tenant: Tenant }) {
  const url = `${base}/tenant`;
  if (tenant.status === 'deleting') return null;
  if (tenant.delete_at)
    return (
      <Card
        title="This account is closed"
        about={
          <>
            You can reopen it until <Time at={tenant.delete_at} />, unless you join or create another organization.
          </>
        }
        actions={<UndoDeletion label="Reopen account" url={url} />}
      />
    );
  return (
    <Card
      title="Close the account"
      about="Deletes all clusters, and the logins of all members."
      actions={
        <Opens label="Close account" kind="danger">
          <DeleteDialog url={url} tenant={tenant}>
            This deletes <strong>{tenant.name}</strong> with all its clusters, logins and access to its statements.
          </DeleteDialog>
        </Opens>
      }
    />
  );
}
