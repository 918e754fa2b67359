import { Plus } from 'lucide-preact';
import { describeFee } from '../../api/billing';
import { api } from '../../api/client';
import { admin, listAll, type Plan } from '../../api/control';
import { planLimits, showLimit } from '../../api/limits';
import { refresh, useQuery } from '../../api/query';
import { patchShown, rebase } from '../../api/save';
import { plural } from '../../lib/format';
import { href, navigate, route, useParams } from '../../lib/router';
import { Confirm, openDialog } from '../../ui/dialog';
import { Loaded, toast } from '../../ui/feedback';
import { Checkbox, Choices, Form, Input, Select, type Values } from '../../ui/form';
import { Card, CardPage, Page } from '../../ui/layout';
import { SearchList } from '../../ui/list';
import { Changes, numeric, type Column } from '../../ui/table';
import { Badge } from '../../ui/values';
import { describeSettings, differences, LimitEditor, readSettings } from './limit-editor';
import { checkPatch, PlanPreview } from './plan-preview';
import { describeTerms, PriceFields, readPrice } from './price';
import { cellClasses, DeleteResource, ResourceLink } from './resource';

type Draft = Omit<Plan, 'code' | 'clusters'>;

const blank: Draft = {
  name: '',
  cell_class: 'shared',
  active: true,
  limits: {},
  modes: {},
  features: { kv: true, timers: true, streams: true, ephemeral: true, traces: true, sso: true },
  unbounded_retention: 'allow',
  monthly_basis: 'push',
};

const headlineLimits = planLimits.filter((l) => ['req', 'msgs', 'month', 'storage', 'queues'].includes(l.name ?? ''));

export function PlanSelect({
  current,
  ...field
}: {
  current?: string;
  hint?: string;
  onChange?: (plan: string) => void;
}) {
  return (
    <Loaded query={useQuery(admin`/plans`, undefined, listAll<Plan>)}>
      {(plans) => (
        <Select
          {...field}
          name="plan"
          label="Plan"
          required
          initial={current}
          options={{
            '': 'Select a plan',
            ...Object.fromEntries(
              plans
                .filter((p) => p.active || p.code === current)
                .map((p) => [p.code, p.price ? `${p.code} (${describeFee(p.price)})` : p.code]),
            ),
          }}
        />
      )}
    </Loaded>
  );
}

export function Plans() {
  return (
    <CardPage
      title="Plans"
      about="Named sets of limits. A change applies to every cluster on the plan."
      actions={
        <a class="button primary" href={href('admin/plans/detail')}>
          <Plus />
          New plan
        </a>
      }
    >
      <SearchList<Plan>
        label="Plans"
        rowId={(p) => p.code}
        url={admin`/plans`}
        columns={[
          {
            title: 'Plan',
            cell: (p) => (
              <>
                <ResourceLink kind="plan" id={p.code} /> {!p.active && <Badge>Retired</Badge>}
                <small>{p.price ? `${p.name}, ${describeFee(p.price)}` : p.name}</small>
              </>
            ),
          },
          ...headlineLimits.map((l): Column<Plan> => ({
            title: l.label,
            kind: 'numeric',
            cell: (p) => showLimit(l, p.limits[l.field]),
          })),
          numeric('Clusters', (p) => p.clusters),
        ]}
      />
    </CardPage>
  );
}

export function PlanEditor() {
  const { id, copy } = useParams();
  const source = id ?? copy;
  const query = useQuery<Plan>(source ? admin`/plans/${source}` : null);
  return (
    <Page
      title={id ?? 'New plan'}
      parent={['Plans', 'admin/plans']}
      about={
        id &&
        query.data && (
          <>
            Used by <a href={href('admin/clusters', { plan: id })}>{plural(query.data.clusters, 'cluster')}</a>
          </>
        )
      }
      actions={
        id && (
          <>
            <a class="button" href={href('admin/plans/detail', { copy: id })}>
              Duplicate
            </a>
            <DeleteResource kind="plan" id={id}>
              Only a plan without clusters can be deleted.
            </DeleteResource>
          </>
        )
      }
    >
      {source ? (
        <Loaded query={query}>{(plan) => <PlanForm initial={plan} existing={id ? plan : undefined} />}</Loaded>
      ) : (
        <PlanForm initial={blank} />
      )}
    </Page>
  );
}

const featuresOf = (plan: Draft) =>
  Object.keys(plan.features)
    .filter((name) => plan.features[name])
    .sort();

const describe = (plan: Draft) => ({
  Name: plan.name,
  'Cell class': plan.cell_class,
  'Can be assigned': plan.active ? 'Yes' : 'No',
  Features: featuresOf(plan).join(', ') || 'None',
  ...describeTerms(plan),
  ...describeSettings(plan, 'plan'),
});

function PlanForm({ initial, existing }: { initial: Draft; existing?: Plan }) {
  async function submit(values: Values) {
    const code = existing?.code ?? values.text('code');
    const draft: Draft = {
      ...readSettings(values, initial, 'plan'),
      ...readPrice(values),
      name: values.optional('name') ?? code,
      cell_class: values.text('cell_class'),
      active: values.has('active'),
      features: Object.fromEntries(values.checked('features').map((name) => [name, true])),
    };
    if (!existing) {
      await api.post(admin`/plans`, { code, ...draft });
      navigate(href('admin/plans'));
      toast('Plan created');
      return;
    }
    const page = route.get();
    const url = admin`/plans/${code}`;
    const current = await api.get<Plan>(url);
    refresh(); // so that the form shows the plan that the review is based on
    const next = rebase(draft, existing, current);
    const patch = { ...next, replace_price: true }; // an emptied field is left out of the price
    const changes = differences(describe(current), describe(next));
    const preview = `${url}/preview`;
    await checkPatch(preview, patch);
    if (route.get() !== page) return;
    openDialog(
      <Confirm
        title="Review changes"
        submit="Save plan"
        target={{ Plan: code }}
        count={plural(current.clusters, 'cluster')}
        harmless
        wide
        onSubmit={() => values.saved(patchShown(url, current, patch)).then(() => 'Plan saved')}
      >
        <Changes of={changes} />
        <PlanPreview url={preview} patch={patch} />
      </Confirm>,
    );
  }
  return (
    <Form submit={existing ? 'Review changes' : 'Create plan'} onSubmit={submit}>
      <Card title="General">
        <div class="fields">
          {!existing && <Input name="code" label="Code" required hint="Lower-case letters, digits and hyphens." />}
          <Input name="name" label="Name" initial={existing?.name} />
          <Select name="cell_class" label="Cell class" options={cellClasses} initial={initial.cell_class} />
          <Checkbox
            name="active"
            label="Can be assigned"
            hint="Clusters that already have the plan keep it either way."
            initial={initial.active}
          />
        </div>
        <div class="stack">
          <Choices
            name="features"
            legend="Features"
            options={{
              kv: 'Key-value store',
              timers: 'Scheduled messages',
              streams: 'Stateful stream processing',
              ephemeral: 'In-memory queues',
              traces: 'Record trace events',
              sso: 'The tenant’s own single sign-on',
            }}
            initial={featuresOf(initial)}
          />
        </div>
      </Card>
      <PriceFields {...initial} />
      <LimitEditor current={initial} />
    </Form>
  );
}
