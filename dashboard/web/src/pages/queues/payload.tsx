import { previewBytes } from '../../api/job-list';
import type { Payload } from '../../api/queues';
import { bytes } from '../../lib/format';
import { indent, unescapeStrings } from '../../lib/json';
import { taskCall } from '../../lib/tasks';
import { Notice } from '../../ui/feedback';
import { Code } from '../../ui/values';

export function whyHidden(message: Payload) {
  if (message.payloadWithheld) return 'Your role cannot read payloads.';
  if (message.payloadError) return `The payload cannot be read: ${message.payloadError}`;
  return message.payloadAvailable === false ? 'The payload is no longer available.' : undefined;
}

const taskOf = (message: Payload) =>
  whyHidden(message) ? undefined : taskCall(message.payloadPreview ?? message.data);

export function PayloadView({ of }: { of: Payload }) {
  const reason = whyHidden(of);
  if (reason) return <Notice>{reason}</Notice>;
  const task = taskOf(of);
  return (
    <div class="stack">
      {task && <Code label="Task" text={task} />}
      <Code label="Payload" text={indent(of.data ?? 'null')} />
      {of.headers && (
        <>
          <h3>Headers</h3>
          <Code label="Headers" text={indent(unescapeStrings(of.headers))} />
        </>
      )}
      {of.kafka && (
        <>
          <h3>Kafka record</h3>
          <Code label="Kafka record" text={JSON.stringify(of.kafka, null, 2)} />
        </>
      )}
    </div>
  );
}

export function Preview({ of }: { of: Payload }) {
  const size = of.payloadBytes ?? 0;
  const text = of.excerpt ?? taskOf(of) ?? of.payloadPreview;
  return (
    <span class="muted two-lines" title={text}>
      {size > previewBytes && `${bytes(size)}: `}
      {whyHidden(of) ?? <code>{text}</code>}
    </span>
  );
}
