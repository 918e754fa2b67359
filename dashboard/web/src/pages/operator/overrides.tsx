// The two forms that change a cluster's overrides: one for all limits, and one for a single limit.
import { api } from '../../api/client';
import { admin, type Cluster, type EffectiveLimits, type Plan } from '../../api/control';
import type { Suggestion } from '../../api/demand';
import { allLimits, limitField, limitOf, showLimit, type Level } from '../../api/limits';
import { refresh, useQuery } from '../../api/query';
import { patchShown, rebase } from '../../api/save';
import { route } from '../../lib/router';
import { Confirm, openDialog } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { AmountInput, enterAmount, Form, type Values } from '../../ui/form';
import { Changes } from '../../ui/table';
import { describeSettings, differences, LimitEditor, readSettings, type Settings } from './limit-editor';
import { checkPatch, PlanPreview } from './plan-preview';

const settingsOf = ({ overrides, modes, unbounded_retention, monthly_basis }: Cluster): Settings => ({
  limits: overrides,
  modes,
  unbounded_retention,
  monthly_basis,
});

/** Applies the form's edits to the cluster as it is now, and opens the preview of the result. */
async function review(slug: string, values: Values, opened: Partial<Settings>, edited: Partial<Settings>) {
  const page = route.get();
  const url = admin`/clusters/${slug}`;
  const cluster = await api.get<Cluster>(url);
  refresh(); // so that the form shows the overrides that the review is based on
  const current = settingsOf(cluster);
  const next = { ...current, ...rebase(edited, opened, current) };
  const { limits: overrides, ...policies } = next;
  const patch = { overrides, ...policies };
  const changes = differences(describeSettings(current, 'overrides'), describeSettings(next, 'overrides'));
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
      onSubmit={() => values.saved(patchShown(url, cluster, patch, 'plan')).then(() => 'Overrides saved')}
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
          submit="Review changes"
          onSubmit={(values) => review(cluster.slug, values, current, readSettings(values, current, 'overrides'))}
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

/** Changes one limit and its burst. */
export function ChangeLimit({ level, effective, suggested }: ChangeLimitProps) {
  const limit = limitOf(level);
  const fields = allLimits.filter((l) => l === limit || l.field === limit.burst);
  const overrideOf = (field: string) =>
    effective.overrides[field] === null ? 'unlimited' : effective.overrides[field];
  function submit(values: Values) {
    const typed = Object.fromEntries(fields.map(({ field }) => [field, values.amount(field)]));
    const limits = effective.overrides;
    return review(effective.cluster, values, { limits }, { limits: { ...limits, ...typed } });
  }
  function enter(form: HTMLFormElement | null, { rate, burst }: Suggestion) {
    enterAmount(form, limit.field, rate);
    if (limit.burst && burst) enterAmount(form, limit.burst, burst);
  }
  const suggest = suggested && (
    <button type="button" onClick={(event) => enter(event.currentTarget.form, suggested)}>
      Use suggestion
    </button>
  );
  return (
    <Form submit="Preview change" secondary={suggest} onSubmit={submit}>
      <div class="pair">
        {fields.map((l) => (
          <AmountInput
            key={l.field}
            {...limitField(l)}
            placeholder={l === limit ? `Plan: ${showLimit(l, effective.plan_limits[l.field])}` : 'As in the plan'}
            initial={overrideOf(l.field)}
          />
        ))}
      </div>
      <small>This overrides the plan for this cluster. An empty field follows the plan.</small>
    </Form>
  );
}
