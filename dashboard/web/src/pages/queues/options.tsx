import { configureQueue } from '../../api/configure';
import { invalid } from '../../api/http';
import type { QueueDetail, QueueOptions } from '../../api/queues';
import { useRetentionRules, type RetentionRules } from '../../api/retention';
import { can } from '../../api/session';
import { amounts, type AmountKind } from '../../lib/amounts';
import { plural } from '../../lib/format';
import { showName } from '../../lib/names';
import { parseRateLimit } from '../../lib/parse';
import { route } from '../../lib/router';
import { Confirm, openDialog } from '../../ui/dialog';
import { AmountInput, Checkbox, Fieldset, Form, Input, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';
import { Changes } from '../../ui/table';
import { previewRetention, withRetentionSwitch } from './retention-preview';

/** A number is a count unless it has a kind. */
type Option = [name: string, label: string, more?: { kind?: AmountKind; hint?: string }];

const seconds = (hint?: string) => ({ kind: 'seconds' as const, hint });

const retention: Option[] = [
  ['retentionSeconds', 'Retention', seconds('Deletes older messages, read or not. 0 is off.')],
  [
    'completedRetentionSeconds',
    'Completed retention',
    seconds('Deletes older messages that every group has finished. 0 is off.'),
  ],
  ['maxWaitTimeSeconds', 'Maximum wait', seconds('Deletes older messages, even those held for a group. 0 is off.')],
  ['retentionSinkHold', 'Hold for group', { hint: 'A consumer group that retention waits for.' }],
  ['retentionSinkHoldMaxSeconds', 'Longest hold', seconds()],
];

const sections: Record<string, Option[]> = {
  Delivery: [
    ['leaseTime', 'Lease time', seconds('Time a consumer has to acknowledge.')],
    ['delayedProcessing', 'Delivery delay', seconds('Age at which a message becomes visible.')],
    ['windowBuffer', 'Collection window', seconds("Time to collect a partition's messages, counted from the oldest.")],
    ['minPopWaitTime', 'Batch wait', { kind: 'milliseconds', hint: 'Time a poll waits to fill its batch.' }],
  ],
  'Independent jobs': [
    ['unordered', 'Unordered', { hint: 'Runs the jobs of a partition in parallel. It cannot be turned off again.' }],
    ['maxBatch', 'Jobs per pop', { hint: 'For an unordered queue. 0 becomes 1.' }],
    ['maxLeases', 'Leases per partition', { hint: 'For each group of an unordered queue. 0 is no limit.' }],
    ['rateLimit', 'Rate limit', { hint: 'Deliveries per partition and group, such as 10/s, 1/100ms or 5,000/hour.' }],
  ],
  Failures: [
    ['retryLimit', 'Retry limit', { hint: 'Retries after the first failed delivery.' }],
    [
      'retryBackoffMs',
      'First retry backoff',
      { kind: 'milliseconds', hint: 'Wait after a failure, doubled for each further one. 0 retries at once.' },
    ],
    ['retryBackoffMaxMs', 'Longest retry backoff', { kind: 'milliseconds', hint: '0 means one day.' }],
    ['maxDeliveries', 'Maximum deliveries', { hint: 'Expired leases before a message is dead-lettered. 0 is off.' }],
    ['deadLetterQueue', 'Keep dead letters', { hint: 'Otherwise a job is dropped after its last retry.' }],
  ],
  'Exceptions to retention': retention,
  'Storage and discovery': [
    ['dedupWindowSeconds', 'Deduplication window', seconds('0 turns deduplication off.')],
    ['namespace', 'Namespace'],
    ['task', 'Task'],
    ['encryptionEnabled', 'Encrypt new payloads', { hint: 'Needs an encryption key on the broker.' }],
  ],
  "No effect: stored only for Queen's SDKs": [
    ['priority', 'Priority', { kind: 'signed', hint: 'Give urgent jobs their own queue instead.' }],
    ['retryDelay', 'Retry delay', { kind: 'milliseconds', hint: 'Only the operator can turn it on. Use the backoff.' }],
    ['maxSize', 'Maximum size', { hint: 'The plan limits storage instead.' }],
    ['ttl', 'TTL', seconds('Use a retention instead.')],
  ],
};

const all = Object.values(sections).flat();

/** The options that are shown at first. */
const common = {
  'Leases and retries': ['leaseTime', 'retryLimit', 'retryBackoffMs', 'deadLetterQueue'],
  Retention: ['retentionSeconds', 'completedRetentionSeconds'],
};
const isRare = ([name]: Option) => !Object.values(common).flat().includes(name);

type Value = QueueOptions[string] | undefined;

function show(value: Value, kind: AmountKind = 'count') {
  if (typeof value === 'number') return amounts[kind].describe(value);
  if (typeof value === 'boolean') return value ? 'On' : 'Off';
  return showName(value ?? '') || 'None';
}

function read(values: Values, name: string, current: Value): Value {
  if (name === 'rateLimit') return values.parsed(name, 'Rate limit', parseRateLimit);
  if (typeof current === 'boolean') return values.has(name);
  if (typeof current !== 'number') return values.text(name);
  return values.text(name) === String(current) ? current : values.number(name); // the API stores negative values too
}

const byName = (changes: { name: string; value: Value }[]) => Object.fromEntries(changes.map((c) => [c.name, c.value]));

/** Every plan allows a deduplication window of a day. */
const freeDedupWindow = 86_400;

/** Throws what the plan would refuse, so that it is not previewed first. */
function checkPlan(changed: Partial<QueueOptions>, options: QueueOptions, { ceiling, refuses }: RetentionRules) {
  if (ceiling === undefined) return;
  const longest: Partial<Record<string, number>> = {
    retentionSeconds: ceiling,
    completedRetentionSeconds: ceiling,
    dedupWindowSeconds: Math.max(ceiling, freeDedupWindow),
  };
  for (const [name, label] of all) {
    const max = longest[name] ?? Infinity;
    if (Number(changed[name]) > max) throw invalid(name, `${label}: your plan allows at most ${show(max, 'seconds')}.`);
  }
  const isCompacted = options.cleanupPolicy === 'compact';
  if (refuses && !isCompacted && !(changed.retentionSeconds ?? options.retentionSeconds))
    throw invalid('retentionSeconds', `Retention: your plan requires one, of at most ${show(ceiling, 'seconds')}.`);
}

export function Options({ detail }: { detail: QueueDetail }) {
  const { name: queue, options: stored } = detail;
  const rules = useRetentionRules();
  // The server keeps dead letters if either of two options is on, so one checkbox reads and writes both.
  const options: QueueOptions = { ...stored, deadLetterQueue: !!stored.deadLetterQueue || !!stored.dlqAfterMaxRetries };
  if (!stored.retentionEnabled) Object.assign(options, { retentionSeconds: 0, completedRetentionSeconds: 0 });
  async function review(values: Values) {
    const page = route.get();
    const changes = all
      .map(([name, label, more]) => ({ name, label, kind: more?.kind, value: read(values, name, options[name]) }))
      .filter(({ name, value }) => value !== (options[name] ?? ''));
    if (!changes.length) throw new Error('Nothing has changed.');
    checkPlan(byName(changes), options, rules);
    async function save() {
      const changed = await withRetentionSwitch(queue, byName(changes));
      const sent = { ...changed, dlqAfterMaxRetries: changed.deadLetterQueue };
      const saved = await values.saved(configureQueue(queue, sent, detail));
      const adjusted = changes.filter((c) => saved.options[c.name] !== c.value);
      return [
        'Options saved',
        ...adjusted.map((c) => `${c.label} was limited to ${show(saved.options[c.name], c.kind)}`),
        ...(saved.warnings ?? []),
      ].join('. ');
    }
    const ofRetention = changes.filter((c) => retention.some(([name]) => name === c.name));
    const planned = await withRetentionSwitch(queue, byName(ofRetention));
    const preview = ofRetention.length ? await previewRetention(queue, planned) : undefined;
    if (route.get() !== page) return; // the user has left while the messages were counted
    openDialog(
      <Confirm
        title="Review changes"
        submit="Save options"
        target={{ Queue: queue }}
        count={preview?.count ?? plural(changes.length, 'option')}
        harmless={!preview}
        onSubmit={save}
      >
        <Changes
          of={changes.map((c) => ({
            name: c.label,
            before: show(options[c.name], c.kind),
            after: show(c.value, c.kind),
          }))}
        />
        {preview?.warning}
      </Confirm>,
    );
  }
  function field([name, label, { kind = 'count', hint } = {}]: Option) {
    const value = options[name];
    const props = { name, label, hint };
    if (typeof value === 'boolean') return <Checkbox key={name} {...props} initial={value} />;
    if (typeof value === 'number') return <AmountInput key={name} {...props} kind={kind} required initial={value} />;
    return <Input key={name} {...props} initial={value} />;
  }
  return (
    <Card>
      <Form submit="Review changes" disabled={!can('admin') || rules.loading} onSubmit={review}>
        <fieldset class="stack sections" disabled={!can('admin')}>
          {Object.entries(common).map(([legend, names]) => (
            <Fieldset key={legend} legend={legend}>
              {all.filter(([name]) => names.includes(name)).map(field)}
            </Fieldset>
          ))}
          <details onInvalidCapture={(e) => (e.currentTarget.open = true)}>
            <summary>More options</summary>
            <div class="stack sections">
              {Object.entries(sections).map(([legend, fields]) => (
                <Fieldset key={legend} legend={legend}>
                  {fields.filter(isRare).map(field)}
                </Fieldset>
              ))}
            </div>
          </details>
        </fieldset>
      </Form>
    </Card>
  );
}
