// The two forms that change a cluster's overrides: one for all limits, and one for a single limit.
import { api } from '../../api/client';
import { admin, type Cluster, type EffectiveLimits, type Plan } from '../../api/control';
import type { Suggestion } from '../../api/demand';
import { etagOf } from '../../api/http';
import { allLimits, limitField, limitOf, showLimit, type Level } from '../../api/limits';
import { useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { route } from '../../lib/router';
import { Confirm, openDialog } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, Form, type Values } from '../../ui/form';
import { Changes } from '../../ui/table';
import { describeSettings, differences, LimitEditor, readSettings, type Settings } from './limit-editor';
import { checkPatch, PlanPreview } from './plan-preview';

const settingsOf = ({ overrides, modes, unbounded_retention, monthly_basis }: Cluster): Settings => ({
  limits: overrides,
  modes,
  unbounded_retention,
  monthly_basis,
});

/** Opens the preview of new overrides. */
async function review(cluster: Cluster, next: Settings) {
  const url = admin`/clusters/${cluster.slug}`;
  const { limits: overrides, ...policies } = next;
  const patch = { overrides, ...policies };
  const changes = differences(describeSettings(settingsOf(cluster), 'overrides'), describeSettings(next, 'overrides'));
  const page = route.get();
  await checkPatch(`${url}/preview`, patch);
  if (route.get() !== page) return;
  openDialog(
    <Confirm
      title="Review changes"
      target={{ Cluster: cluster.slug }}
      count="1 cluster"
      harmless
      submit="Save overrides"
      wide
      onSubmit={() => patchShown(url, cluster, patch, 'plan').then(() => 'Overrides saved')}
    >
      <Changes of={changes} />
      <PlanPreview url={`${url}/preview`} patch={patch} />
    </Confirm>,
  );
}

export function Overrides({ cluster }: { cluster: Cluster }) {
  const current = settingsOf(cluster);
  return (
    <Loaded query={useQuery<Plan>(admin`/plans/${cluster.plan}`)}>
      {(plan) => (
        <Form
          key={etagOf(cluster)}
          submit="Review changes"
          onSubmit={(values) => review(cluster, readSettings(values, current, 'overrides'))}
        >
          <LimitEditor current={current} plan={plan} />
        </Form>
      )}
    </Loaded>
  );
}

interface ChangeLimitProps {
  level: Level;
  effective: EffectiveLimits;
  suggested?: Suggestion | null;
}

/** Changes one limit and its burst. A field follows the suggestion until the operator types in it. */
export function ChangeLimit({ level, effective, suggested }: ChangeLimitProps) {
  const limit = limitOf(level);
  const fields = allLimits.filter((l) => l === limit || l.field === limit.burst);
  const overrideOf = (field: string) =>
    effective.overrides[field] === null ? 'unlimited' : effective.overrides[field];
  async function submit(values: Values) {
    const typed = Object.fromEntries(fields.map(({ field }) => [field, values.amount(field)]));
    const page = route.get();
    // The other overrides are read now, because the page may have been open for hours.
    const cluster = await api.get<Cluster>(admin`/clusters/${effective.cluster}`);
    if (route.get() === page)
      await review(cluster, { ...settingsOf(cluster), limits: { ...cluster.overrides, ...typed } });
  }
  return (
    <Form key={fields.map(({ field }) => overrideOf(field)).join()} submit="Preview change" onSubmit={submit}>
      <div class="pair">
        {fields.map((l) => (
          <AmountInput
            key={l.field}
            {...limitField(l)}
            placeholder={l === limit ? `Plan: ${showLimit(l, effective.plan_limits[l.field])}` : 'As in the plan'}
            initial={(l === limit ? suggested?.rate : suggested?.burst) ?? overrideOf(l.field)}
          />
        ))}
      </div>
      <small>This overrides the plan for this cluster. An empty field follows the plan.</small>
    </Form>
  );
}
