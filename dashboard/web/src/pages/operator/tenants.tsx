import { Building2 } from 'lucide-preact';
import { api } from '../../api/client';
import { admin, listAll, type Cluster, type Tenant } from '../../api/control';
import { ApiError, toApiError } from '../../api/http';
import { useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { session } from '../../api/session';
import { plural } from '../../lib/format';
import { href, navigate, useParams } from '../../lib/router';
import { ConfirmButton, FormButton, Opens } from '../../ui/dialog';
import { Empty, Loaded } from '../../ui/feedback';
import { AmountInput, Checkbox, Input, Select, type Values } from '../../ui/form';
import { Card, FactsCard, CardPage, Page } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { numeric } from '../../ui/table';
import { Status, Time } from '../../ui/values';
import { Issuers } from '../cluster/issuers';
import { PeopleCard } from '../organization/people';
import { SingleSignOn } from '../organization/sso';
import { tenantApi } from '../organization/tenant-api';
import { confirmPlacement } from './capacity';
import { ClusterList, NewClusterButton } from './clusters';
import { PlanSelect } from './plans';
import { DeleteResource, resourceHref, ResourceLink, ScheduledDeletion, SlugInput, StatusDialog } from './resource';

export function Tenants() {
  return (
    <CardPage title="Tenants" about="The customers or teams that own clusters." actions={<NewTenant />}>
      <SearchList<Tenant>
        label="Tenants"
        rowId={(t) => t.id}
        url={admin`/tenants`}
        empty={
          <Empty icon={Building2} title="No tenants yet">
            Add a <a href={href('admin/cells')}>cell</a> if there is none, then create the first tenant.
          </Empty>
        }
        columns={[
          { title: 'Tenant', cell: (t) => <ResourceLink kind="tenant" id={t.slug} /> },
          { title: 'Name', cell: (t) => t.name },
          { title: 'Status', cell: (t) => <Status of={t.status} /> },
          { title: 'Created', cell: (t) => <Time at={t.created_at} /> },
          numeric('Clusters', (t) => t.clusters),
        ]}
      />
    </CardPage>
  );
}

/** The request creates a cluster, so its fields have other names than those of the form. */
function inFormFields(error: ApiError) {
  const names: Record<string, string> = { tenant: 'slug', slug: 'cluster', 'new_tenant.name': 'name' };
  const { field: sent = '', message, status } = error;
  const field = names[sent];
  return field ? new ApiError({ field, error: message.replace(sent, field) }, status) : error;
}

function NewTenant() {
  async function create(values: Values) {
    const slug = values.text('slug');
    const cluster = await api
      .post<Cluster>(admin`/clusters`, {
        tenant: slug,
        new_tenant: { name: values.optional('name'), first_admin_owns: values.has('first_admin_owns') },
        slug: values.optional('cluster') ?? slug,
        plan: values.text('plan'),
      })
      .catch((error: unknown) => {
        throw inFormFields(toApiError(error));
      });
    navigate(resourceHref({ kind: 'tenant', id: slug }));
    return confirmPlacement(cluster, 'Tenant created. Next, invite its admin.');
  }
  return (
    <FormButton label="New tenant" kind="create" submit="Create tenant" onSubmit={create}>
      <SlugInput />
      <Input name="name" label="Name" />
      <div class="fields">
        <Input name="cluster" label="First cluster" placeholder="Same as the slug" />
        <PlanSelect />
      </div>
      <Checkbox
        name="first_admin_owns"
        label="Its first admin becomes its owner"
        hint="Owners create and delete clusters, and can close the account."
        initial
      />
    </FormButton>
  );
}

function TimeZoneSelect({ current }: { current: string }) {
  return (
    <Loaded query={useQuery(admin`/time-zones`, undefined, listAll<{ name: string }>)}>
      {(zones) => (
        <Select
          name="time_zone"
          label="Time zone"
          hint="Monthly quotas reset at midnight in this zone."
          initial={current}
          options={Object.fromEntries([current, ...zones.map((z) => z.name)].sort().map((name) => [name, name]))}
        />
      )}
    </Loaded>
  );
}

export function TenantDetail() {
  const { id = '' } = useParams();
  const url = admin`/tenants/${id}`;
  const query = useQuery<Tenant>(url);
  const tenant = query.data;
  async function save(opened: Tenant, values: Values) {
    await patchShown(url, opened, { ...Object.fromEntries(values), max_clusters: values.number('max_clusters') ?? 0 });
    return 'Tenant saved';
  }
  return (
    <Page
      title={id}
      parent={['Tenants', 'admin/tenants']}
      about={tenant?.name}
      actions={
        tenant &&
        tenant.status !== 'deleting' && (
          <>
            <FormButton label="Edit" title="Edit tenant" onSubmit={(values) => save(tenant, values)}>
              <Input name="name" label="Name" required initial={tenant.name} />
              <TimeZoneSelect current={tenant.time_zone} />
              <Input
                name="external_id"
                label="External ID"
                hint="The tenant's ID in your own systems. Exports carry it."
                initial={tenant.external_id}
              />
              <AmountInput
                name="max_clusters"
                label="Cluster limit"
                kind="count"
                min={1}
                placeholder="The gateway's setting"
                hint="Owners can create clusters up to this number."
                initial={tenant.max_clusters}
              />
            </FormButton>
            <Opens label="Change status">
              <StatusDialog kind="tenant" id={id} clusters={tenant.clusters} of={tenant} />
            </Opens>
            <ConfirmButton
              label="Revoke all tokens"
              target={{ Tenant: id }}
              count={`All tokens of ${plural(tenant.clusters, 'cluster')}`}
              run={() => api.post(`${url}/tokens/revoke`)}
              done="Tokens revoked"
            >
              Tokens issued for this tenant until now stop working. API keys are not affected.
            </ConfirmButton>
            <DeleteResource kind="tenant" id={id} clusters={tenant.clusters}>
              This permanently deletes the tenant with all its clusters, messages, keys and users.
            </DeleteResource>
          </>
        )
      }
    >
      <Loaded query={query}>
        {(t) => (
          <>
            <ScheduledDeletion kind="tenant" id={id} of={t} />
            <FactsCard
              of={{
                Status: <Status of={t.status} />,
                ...(t.status_reason && { Reason: t.status_reason }),
                'Time zone': t.time_zone,
                ...(t.max_clusters && { 'Cluster limit': t.max_clusters }),
                ...(t.external_id && { 'External ID': t.external_id }),
                Created: <Time at={t.created_at} />,
                ...(session.get().me?.billing && {
                  Billing: <a href={href('admin/statements', { tenant: id })}>Cost and statements</a>,
                }),
                Activity: <a href={href('admin/audit', { tenant: id })}>Audit entries</a>,
              }}
            />
            <Card title="Clusters" actions={<NewClusterButton tenant={id} />}>
              <ClusterList filter={{ tenant: id }} />
            </Card>
            <PeopleCard tenant={tenantApi(t.slug, true)} />
            <SingleSignOn tenant={tenantApi(t.slug, true)} />
            <Issuers url={`${url}/issuers`} tenant={id} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
