import { api } from '../../api/client';
import { path, toApiError } from '../../api/http';
import { count, plural } from '../../lib/format';
import { Notice } from '../../ui/feedback';

interface Preview {
  messages: number;
  unfinished: number;
  partial: boolean;
}

/** Counts the stored messages that retention would delete after the changes, and returns a warning that says so. */
export async function previewRetention(queue: string, changes: { name: string; value?: unknown }[]) {
  const query = new URLSearchParams(changes.map((c) => [c.name, String(c.value)]));
  let preview: Preview;
  try {
    preview = await api.get(`${path`/api/v1/resources/queues/${queue}/retention-preview`}?${query.toString()}`);
  } catch (error) {
    return (
      <Notice tone="warn">
        Retention also applies to messages already stored, and deletes them permanently. They could not be counted:{' '}
        {toApiError(error).message}
      </Notice>
    );
  }
  const { messages, unfinished, partial } = preview;
  if (!messages && !partial) return <Notice>No stored message would be deleted now.</Notice>;
  const atLeast = partial ? 'at least ' : '';
  return (
    <Notice tone={unfinished ? 'bad' : 'warn'}>
      Saving permanently deletes {atLeast}
      <strong>{plural(messages, 'stored message')}</strong>.{' '}
      {unfinished > 0 && `Not yet consumed by every group: ${atLeast}${count(unfinished)}.`}
    </Notice>
  );
}
