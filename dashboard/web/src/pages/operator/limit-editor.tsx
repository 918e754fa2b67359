// The form fields that plans and cluster overrides share.
import type { Limits, Policies } from '../../api/control';
import { allLimits, limitField, limitGroups, planLimits, showLimit, type Limit } from '../../api/limits';
import { amounts } from '../../lib/amounts';
import { sentence } from '../../lib/format';
import { AmountInput, Select, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import type { Change } from '../../ui/table';

export interface Settings extends Policies {
  limits: Limits;
}

const modes = { enforce: 'Enforce', shadow: 'Shadow', off: 'Off' };

/** A mode can have the same name as its limit, as for stream_queries. */
const modeField = (name: string) => `mode_${name}`;

const policies: { field: 'unbounded_retention' | 'monthly_basis'; label: string; options: Record<string, string> }[] = [
  {
    field: 'unbounded_retention',
    label: 'Queues without retention',
    options: { allow: 'Allowed', ceiling: 'Get the retention limit', refuse: 'Refused' },
  },
  {
    field: 'monthly_basis',
    label: 'The monthly quota counts',
    options: { push: 'Pushes', 'push+delivery': 'Pushes and deliveries' },
  },
];

interface EditorProps {
  current: Settings;
  /** With it, `current` holds overrides, and an empty field follows this plan. */
  plan?: Settings;
}

function LimitRow({ limit: l, current, plan }: EditorProps & { limit: Limit }) {
  return (
    <div class="limit-row">
      <div>
        <strong>{l.label}</strong>
        <small>{l.about}</small>
      </div>
      {l.field ? (
        <AmountInput
          {...limitField(l)}
          hideLabel
          placeholder={plan ? `Plan: ${showLimit(l, plan.limits[l.field])}` : showLimit(l, null)}
          initial={plan && current.limits[l.field] === null ? 'unlimited' : current.limits[l.field]}
        />
      ) : (
        <span class="muted">{l.unset}</span>
      )}
      {l.name && (
        <Select
          name={modeField(l.name)}
          label={`${l.label} mode`}
          hideLabel
          initial={current.modes[l.name]}
          options={{ ...(plan && { '': `Plan: ${sentence(plan.modes[l.name] ?? 'enforce')}` }), ...modes }}
        />
      )}
    </div>
  );
}

export function LimitEditor({ current, plan }: EditorProps) {
  return (
    <>
      <p class="muted">
        {plan ? 'An empty field follows the plan, “unlimited” lifts a limit, and 0 blocks.' : 'A limit of 0 blocks.'}{' '}
        Sizes and times take units: 20 GiB, 7 d. Shadow mode counts what a limit would refuse, and lets it pass.
      </p>
      <div class="limit-groups">
        {limitGroups.map(({ title, limits }) => (
          <Card key={title} title={title}>
            {limits.map((l) => (
              <LimitRow key={l.label} limit={l} current={current} plan={plan} />
            ))}
          </Card>
        ))}
        <Card title="Policies">
          <div class="fields">
            {policies.map(({ field, label, options }) => (
              <Select
                key={field}
                name={field}
                label={label}
                initial={current[field]}
                options={{ ...(plan && { inherit: `Plan: ${options[plan[field]] ?? plan[field]}` }), ...options }}
              />
            ))}
          </div>
        </Card>
      </div>
    </>
  );
}

type Target = 'plan' | 'overrides';

/** Reads a LimitEditor. Limits and modes that this version does not know keep their current values. */
export function readSettings(values: Values, current: Settings, target: Target): Settings {
  const limits = { ...current.limits };
  const modes = { ...current.modes };
  for (const limit of planLimits) {
    const value = values.amount(limit.field);
    limits[limit.field] = target === 'plan' ? (value ?? null) : value;
  }
  for (const { name } of allLimits) {
    if (name) {
      const mode = values.optional(modeField(name));
      const isDefault = target === 'plan' && mode === 'enforce';
      if (mode !== modes[name]) modes[name] = isDefault ? undefined : mode;
    }
  }
  return {
    limits,
    modes,
    unbounded_retention: values.text('unbounded_retention'),
    monthly_basis: values.text('monthly_basis'),
  };
}

/** Every setting as exact text, by its label. */
export function describeSettings(settings: Settings, target: Target): Record<string, string> {
  const inherited = 'As in the plan';
  const text: Record<string, string> = {};
  for (const limit of allLimits) {
    const value = settings.limits[limit.field];
    if (value === undefined && target === 'overrides') text[limit.label] = inherited;
    else if (value && ['bytes', 'seconds'].includes(limit.kind.typed))
      text[limit.label] = amounts[limit.kind.typed].text(value); // showLimit rounds these
    else text[limit.label] = showLimit(limit, value);
    if (limit.name)
      text[`${limit.label} mode`] = sentence(settings.modes[limit.name] ?? (target === 'plan' ? 'enforce' : inherited));
  }
  for (const { field, label, options } of policies) text[label] = options[settings[field]] ?? inherited;
  return text;
}

/** Throws if there are none. */
export function differences(before: Record<string, string>, after: Record<string, string>): Change[] {
  const changes = Object.entries(after)
    .map(([name, after]) => ({ name, before: before[name] ?? '', after }))
    .filter((c) => c.before !== c.after);
  if (!changes.length) throw new Error('Nothing has changed.');
  return changes;
}
