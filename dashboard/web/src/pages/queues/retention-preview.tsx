import { api } from '../../api/client';
import { path, toApiError } from '../../api/http';
import type { QueueDetail, QueueOptions } from '../../api/queues';
import { count, duration, plural } from '../../lib/format';
import { Notice } from '../../ui/feedback';

interface Preview {
  messages: number;
  unfinished: number;
  partial: boolean;
  ceilingSeconds?: number;
}

/** Completes changed options so that a retention period among them takes effect, and no period that is switched off does. */
export async function withRetentionSwitch(queue: string, changed: Partial<QueueOptions>) {
  if (!changed['retentionSeconds'] && !changed['completedRetentionSeconds']) return changed;
  const { options } = await api.get<QueueDetail>(`${path`/api/v1/resources/queues/${queue}`}?limit=1`);
  const cleared = options['retentionEnabled'] ? {} : { retentionSeconds: 0, completedRetentionSeconds: 0 };
  return { ...cleared, ...changed, retentionEnabled: true };
}

/** Counts the stored messages that retention would delete after the changes, and returns that count with a warning. */
export async function previewRetention(queue: string, changed: Partial<QueueOptions>) {
  const query = new URLSearchParams(Object.entries(changed).map(([name, value]) => [name, String(value)]));
  let preview: Preview;
  try {
    preview = await api.get(`${path`/api/v1/resources/queues/${queue}/retention-preview`}?${query.toString()}`);
  } catch (error) {
    if ([400, 403].includes(toApiError(error).status)) throw error; // the save would be refused too
    const warning = (
      <Notice tone="warn">
        Retention also applies to messages already stored, and deletes them permanently. They could not be counted:{' '}
        {toApiError(error).message}
      </Notice>
    );
    return { count: 'Unknown', warning };
  }
  const { messages, unfinished, partial, ceilingSeconds } = preview;
  const atLeast = partial ? 'at least ' : '';
  const stored = atLeast + plural(messages, 'stored message');
  const deleted =
    messages || partial ? (
      <Notice tone={unfinished ? 'bad' : 'warn'}>
        Saving permanently deletes <strong>{stored}</strong>.{' '}
        {unfinished > 0 && `Not yet consumed by every group: ${atLeast}${count(unfinished)}.`}
      </Notice>
    ) : (
      <Notice>No stored message would be deleted now.</Notice>
    );
  const warning = (
    <>
      {deleted}
      {!!ceilingSeconds && (
        <Notice tone="warn">
          Your plan also sets the retention to {duration(ceilingSeconds)}. Older messages are deleted, read or not.
        </Notice>
      )}
    </>
  );
  return { count: stored, warning };
}
