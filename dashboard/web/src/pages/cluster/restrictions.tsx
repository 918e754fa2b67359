import type { Restriction } from '../../api/control';
import { readName, showName } from '../../lib/names';
import { TextArea, type Values } from '../../ui/form';

const lists = [
  { name: 'produce', label: 'Push to' },
  { name: 'consume', label: 'Consume from' },
  { name: 'kv', label: 'KV namespaces' },
] as const;

/** One line for each list that allows something. */
export const describeRestriction = (only: Restriction = {}) =>
  lists.flatMap(({ name, label }) => (only[name]?.length ? [`${label} ${only[name].map(showName).join(', ')}`] : []));

export function RestrictionFields() {
  return (
    <details>
      <summary>Restrict to some queues</summary>
      <div class="stack">
        <p class="muted">
          One name per line, or a prefix such as billing.*. Once any list is filled in, an empty list allows nothing.
        </p>
        {lists.map(({ name, label }) => (
          <TextArea key={name} name={name} label={label} rows={2} />
        ))}
      </div>
    </details>
  );
}

/** Returns undefined if all lists are empty. */
export function readRestriction(values: Values): Restriction | undefined {
  const entries = lists.map(({ name }) => [name, values.text(name).split('\n').map(readName).filter(Boolean)] as const);
  return entries.some(([, patterns]) => patterns.length) ? Object.fromEntries(entries) : undefined;
}
