// Actions on dead letters that the user has picked from the list or on a job's page.
import { api } from '../../api/client';
import { getQueue } from '../../api/configure';
import { invalid, path, toApiError } from '../../api/http';
import type { Job } from '../../api/queues';
import { count, plural } from '../../lib/format';
import { withQuery } from '../../lib/router';
import { Confirm, Opens } from '../../ui/dialog';
import { Input, type Values } from '../../ui/form';
import { nameJobs } from './job-actions';

export const DestinationFields = () => (
  <div class="fields">
    <Input name="toQueue" label="Destination queue" placeholder="The original" />
    <Input name="toPartition" label="Destination partition" placeholder="The original" />
  </div>
);

/** The API would create a queue that does not exist, where no consumer would find the replayed jobs. */
export async function readDestination(values: Values) {
  const [queue, partition] = [values.text('toQueue'), values.text('toPartition')];
  if (!queue !== !partition)
    throw invalid(queue ? 'toPartition' : 'toQueue', 'A destination needs both a queue and a partition.');
  if (!queue) return undefined;
  try {
    await getQueue(queue);
  } catch (error) {
    if (toApiError(error).status !== 404) throw error;
    throw invalid('toQueue', 'No queue has this name. Correct it, or create the queue first.');
  }
  return { queue, partition };
}

/**
 * Acts on dead letters one at a time, by offset, which keeps their order in a partition. It passes over those that are
 * already gone, and returns their number, so after a failure the same dialog can be submitted again.
 */
async function forEachLetter(jobs: Job[], act: (id: string, job: Job) => Promise<unknown>) {
  let gone = 0;
  for (const [done, job] of jobs.toSorted((a, b) => a.offset - b.offset).entries()) {
    try {
      await act(job.deadLetterId ?? '', job);
    } catch (failure) {
      const error = toApiError(failure);
      if (jobs.length === 1) throw error;
      if (error.status !== 404)
        throw new Error(`Stopped after ${done} of ${jobs.length}: ${error.message}`, { cause: failure });
      gone++;
    }
  }
  return gone;
}

function report(done: number, verb: string, gone: number) {
  const text = `${plural(done, 'dead letter')} ${verb}`;
  return gone ? `${text}; ${count(gone)} had been replayed or deleted before` : text;
}

const describe = (jobs: Job[]) => ({ target: nameJobs(jobs), count: plural(jobs.length, 'dead letter') });

export function ReplayButton({ label = 'Replay', jobs }: { label?: string; jobs: Job[] }) {
  async function replay(values: Values) {
    const destination = await readDestination(values);
    const results: string[] = [];
    const gone = await forEachLetter(jobs, async (id) =>
      results.push((await api.post<{ result: string }>(path`/api/v1/dlq/${id}/replay`, destination)).result),
    );
    const duplicates = results.filter((result) => result === 'duplicate').length;
    const replayed = report(results.length - duplicates, 'replayed', gone);
    return duplicates ? `${replayed}; ${count(duplicates)} already in the queue` : replayed;
  }
  return (
    <Opens label={label} needs="admin">
      <Confirm title="Replay" {...describe(jobs)} harmless onSubmit={replay}>
        <p>
          A replay pushes a copy to the end of the partition. Only the group that gave the job up receives it, unless
          you name another destination.
        </p>
        <DestinationFields />
      </Confirm>
    </Opens>
  );
}

function remove(id: string, { partitionId, transactionId }: Job) {
  if (!transactionId) throw new Error('Only “Delete all” can delete a dead letter that has no transaction ID.');
  return api.delete(withQuery(path`/api/v1/messages/${partitionId}/${transactionId}`, { id }));
}

export function DeleteButton({ label, jobs }: { label: string; jobs: Job[] }) {
  async function removeAll() {
    const gone = await forEachLetter(jobs, remove);
    return report(jobs.length - gone, 'deleted', gone);
  }
  return (
    <Opens label={label} kind="danger" needs="admin">
      <Confirm title={label} {...describe(jobs)} typed="delete" onSubmit={removeAll}>
        <p>A deleted dead letter cannot be replayed.</p>
      </Confirm>
    </Opens>
  );
}
