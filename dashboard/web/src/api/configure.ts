import { api } from './client';
import { path } from './http';
import type { QueueDetail, QueueOptions } from './queues';
import { fields, saveShown } from './save';

const urlOf = (queue: string) => path`/api/v1/resources/queues/${queue}?limit=1`;

export const getQueue = (queue: string) => api.get<QueueDetail>(urlOf(queue));

/** The options that together decide which messages retention deletes. */
const retention = [
  'retentionEnabled',
  'retentionSeconds',
  'completedRetentionSeconds',
  'maxWaitTimeSeconds',
  'retentionSinkHold',
  'retentionSinkHoldMaxSeconds',
];

/** Sets some options of the queue `opened`, or else creates a queue with them. Others keep their values. */
export function configureQueue(queue: string, options: Partial<QueueOptions>, opened?: QueueDetail) {
  const changed = Object.keys(options).filter((name) => options[name] !== undefined);
  const reviewed = changed.some((name) => retention.includes(name)) ? [...changed, ...retention] : changed;
  return saveShown({
    url: urlOf(queue),
    opened,
    shown: (detail) => fields(...reviewed)(detail.options),
    nameField: 'queue',
    write: (expect) =>
      api.post<{ options: QueueOptions; warnings?: string[] }>('/api/v1/configure', {
        queue,
        options,
        expect,
      }),
  });
}
