import type { Restriction } from '../../api/control';
import { readNames, showNames } from '../../lib/names';
import { TextArea, type Values } from '../../ui/form';

const lists = [
  { name: 'produce', label: 'Push to' },
  { name: 'consume', label: 'Consume from' },
  { name: 'kv', label: 'KV namespaces' },
] as const;

/** One line for each list that allows something. */
export const describeRestriction = (only: Restriction = {}) =>
  lists.flatMap(({ name, label }) => (only[name]?.length ? [`${label} ${showNames(only[name])}`] : []));

export const allowsNoQueue = (only?: Restriction) => !!only && !only.produce?.length && !only.consume?.length;

export function RestrictionFields({ initial = {} }: { initial?: Restriction }) {
  return (
    <div class="stack">
      <p class="muted">
        Names, or prefixes such as billing.*, separated by commas or line breaks. Once any list is filled in, an empty
        list allows nothing.
      </p>
      {lists.map(({ name, label }) => (
        <TextArea key={name} name={name} label={label} rows={2} initial={showNames(initial[name] ?? [])} />
      ))}
    </div>
  );
}

/** Returns undefined if all lists are empty. */
export function readRestriction(values: Values): Restriction | undefined {
  const entries = lists.map(({ name, label }) => [name, values.parsed(name, label, readNames)] as const);
  return entries.some(([, patterns]) => patterns.length) ? Object.fromEntries(entries) : undefined;
}
