import { api, withKey } from '../../api/client';
import type { Message } from '../../api/queues';
import { FormButton } from '../../ui/dialog';
import { Input, TextArea, type Values } from '../../ui/form';

const outcomes: Partial<Record<string, string>> = {
  queued: 'Message queued',
  duplicate: 'Duplicate: this transaction ID was already pushed, so nothing was added',
  buffered: 'Buffered: the broker has spooled the message and will add it to the queue later',
};

export const HeadersField = ({ initial }: { initial?: string }) => (
  <TextArea name="headers" label="Headers" rows={2} hint="Optional. A JSON object of strings." initial={initial} />
);

export const readHeaders = (values: Values) => (values.text('headers').trim() ? values.json('headers') : undefined);

/** Encodes `fields` and the form's payload as one JSON object. */
export function withPayload(values: Values, fields: object) {
  values.json('payload'); // only validates: the text is sent as typed, so that large numbers stay exact
  return `${JSON.stringify(fields).slice(0, -1)},"payload":${values.text('payload')}}`;
}

async function push(values: Values) {
  const typedId = values.optional('transactionId');
  const fields = {
    queue: values.text('queue'),
    partition: values.optional('partition'),
    headers: readHeaders(values),
  };
  const item = (id?: string) => withPayload(values, { ...fields, transactionId: typedId ?? id });
  const path = '/api/v1/push?spool=false&spoolUnordered=true';
  const [result] = await withKey(path, item(), (id) =>
    api.post<[{ status: string; error?: string }]>(path, `{"items":[${item(id)}]}`),
  );
  // Only this dialog's earlier attempt can have had a generated id.
  const outcome = outcomes[result.status === 'duplicate' && !typedId ? 'queued' : result.status];
  if (!outcome) throw new Error(`Push failed: ${result.error ?? result.status}`);
  return outcome;
}

export function PushButton({ label, initial }: { label: string; initial: Partial<Message> }) {
  return (
    <FormButton label={label} kind="primary" needs="producer" title="Push a message" submit="Push" onSubmit={push}>
      <div class="fields">
        <Input name="queue" label="Queue" required initial={initial.queue} />
        <Input name="partition" label="Partition" placeholder="Default" initial={initial.partition} />
      </div>
      <TextArea
        name="payload"
        label="Payload"
        required
        hint="Any JSON value. Consumers receive it like any other message."
        initial={initial.data ?? '{"hello": "world"}'}
      />
      <HeadersField initial={initial.headers} />
      <Input
        name="transactionId"
        label="Transaction ID"
        placeholder="Generated"
        hint="A repeated ID is dropped within the queue's deduplication window."
      />
    </FormButton>
  );
}
