import { api } from '../../api/client';
import type { QueueOptions } from '../../api/queues';
import { can } from '../../api/session';
import { FormDialog, openDialog } from '../../ui/dialog';
import { Notice } from '../../ui/feedback';
import { Checkbox, Fieldset, Form, Input, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { Changes } from '../../ui/table';

type Option = [name: string, label: string, hint?: string];

const retention: Option[] = [
  ['retentionEnabled', 'Delete old messages', 'Turns on the two retention times.'],
  ['retentionSeconds', 'Retention (s)', 'Deletes older messages, read or not. 0 is off.'],
  [
    'completedRetentionSeconds',
    'Completed retention (s)',
    'Deletes older messages that every group has finished. 0 is off.',
  ],
  ['maxWaitTimeSeconds', 'Maximum wait (s)', 'Deletes older messages even with retention off. 0 is off.'],
  ['retentionSinkHold', 'Hold for group', 'A consumer group that retention waits for.'],
  ['retentionSinkHoldMaxSeconds', 'Longest hold (s)'],
];

const sections: Record<string, Option[]> = {
  Delivery: [
    ['leaseTime', 'Lease time (s)', 'Time a consumer has to acknowledge.'],
    ['delayedProcessing', 'Delivery delay (s)', 'Age at which a message becomes visible.'],
    ['windowBuffer', 'Quiet window (s)', 'Delivers once a partition has had no push for this long.'],
    ['minPopWaitTime', 'Batch wait (ms)', 'Time a poll waits to fill its batch.'],
  ],
  Failures: [
    ['retryLimit', 'Retry limit', 'Retries after the first failed delivery.'],
    ['deadLetterQueue', 'Keep dead letters'],
    ['dlqAfterMaxRetries', 'Dead-letter after the last retry'],
  ],
  Retention: retention,
  'Storage and discovery': [
    ['dedupWindowSeconds', 'Deduplication window (s)', '0 turns deduplication off.'],
    ['namespace', 'Namespace'],
    ['task', 'Task'],
    ['encryptionEnabled', 'Encrypt new payloads', 'Needs an encryption key on the broker.'],
  ],
  'Stored for Queen compatibility, not enforced': [
    ['priority', 'Priority'],
    ['retryDelay', 'Retry delay (ms)'],
    ['maxSize', 'Maximum size'],
    ['ttl', 'TTL (s)'],
  ],
};

type Value = QueueOptions[string] | undefined;

function show(value: Value) {
  if (typeof value === 'boolean') return value ? 'On' : 'Off';
  return String(value ?? '') || 'None';
}

function read(values: Values, name: string, current: Value): Value {
  if (typeof current === 'boolean') return values.has(name);
  return typeof current === 'number' ? values.number(name) : values.text(name);
}

export function Options({ queue, options }: { queue: string; options: QueueOptions }) {
  function review(values: Values) {
    const changes = Object.values(sections)
      .flat()
      .map(([name, label]) => ({ name, label, value: read(values, name, options[name]) }))
      .filter(({ name, value }) => value !== (options[name] ?? ''));
    if (!changes.length) throw new Error('Nothing has changed.');
    async function save() {
      // Merging only the changes preserves what others have changed meanwhile.
      const saved = await api.post<{ options: QueueOptions }>('/api/v1/configure', {
        queue,
        mode: 'merge',
        options: Object.fromEntries(changes.map((c) => [c.name, c.value])),
      });
      const adjusted = changes.filter((c) => saved.options[c.name] !== c.value);
      return ['Options saved', ...adjusted.map((c) => `${c.label} was limited to ${show(saved.options[c.name])}`)].join(
        '. ',
      );
    }
    openDialog(
      <FormDialog title="Review changes" submit="Save options" onSubmit={save}>
        <Changes of={changes.map((c) => ({ name: c.label, before: show(options[c.name]), after: show(c.value) }))} />
        {changes.some((c) => retention.some(([name]) => name === c.name)) && (
          <Notice tone="warn">Retention also applies to messages already stored, and deletes them permanently.</Notice>
        )}
      </FormDialog>,
    );
  }
  function field([name, label, hint]: Option) {
    const value = options[name];
    const props = { name, label, hint };
    const key = `${name}=${show(value)}`; // resets the field when the stored value changes
    if (typeof value === 'boolean') return <Checkbox key={key} {...props} initial={value} />;
    return (
      <Input
        key={key}
        {...props}
        initial={value}
        {...(typeof value === 'number' && { type: 'number', required: true })}
      />
    );
  }
  return (
    <Card>
      <Form submit="Review changes" disabled={!can('admin')} onSubmit={review}>
        <fieldset class="stack sections" disabled={!can('admin')}>
          {Object.entries(sections).map(([legend, fields]) => (
            <Fieldset key={legend} legend={legend}>
              {fields.map(field)}
            </Fieldset>
          ))}
        </fieldset>
      </Form>
    </Card>
  );
}
