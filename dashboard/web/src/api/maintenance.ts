// The switches with which an operator pauses operations on a cell.
import { sentence } from '../lib/format';
import { api } from './client';
import { admin } from './control';
import { slow, useQuery } from './query';
import { standalone } from './session';

export interface Maintenance extends Partial<Record<(typeof switches)[number]['name'], boolean>> {
  /** Why the cell's database refuses writes, such as a full disk. */
  problem?: string;
}

export const switches = [
  {
    name: 'push',
    noun: 'writes',
    effect: 'Pushes go to the spool instead of the database. Brokers without a spool refuse them.',
  },
  { name: 'pop', noun: 'deliveries', effect: 'Consumers receive no messages.' },
  { name: 'kv', noun: 'key-value operations', effect: 'They are refused, also in transactions.' },
  { name: 'timers_schedule', noun: 'timer scheduling', effect: 'New timers are refused. Cancelling still works.' },
  { name: 'timers_fire', noun: 'timer firing', effect: 'Due timers wait, and fire after the pause.' },
  { name: 'streams', noun: 'streams', effect: 'Stream queries make no progress.' },
  { name: 'ephemeral', noun: 'ephemeral queues', effect: 'Pushes to them and pops from them are refused.' },
] as const;

/** The switches that are on, each with a label such as "Deliveries paused". */
export const pausesOf = (maintenance: Maintenance = {}) =>
  switches.filter((s) => maintenance[s.name]).map((s) => ({ ...s, label: `${sentence(s.noun)} paused` }));

export const explainProblem = (problem: string) =>
  `${sentence(problem)}. Deliveries may stop, and pushes are spooled or refused, until an operator fixes it.`;

async function loadFromBroker(url: string, signal: AbortSignal): Promise<Maintenance> {
  const now = await api.get<{ maintenanceMode: boolean; popMaintenanceMode: boolean; pausedFeatures: Maintenance }>(
    url,
    signal,
  );
  const { problem } = await api.get<{ problem?: string }>('/health', signal);
  return { ...now.pausedFeatures, push: now.maintenanceMode, pop: now.popMaintenanceMode, problem };
}

export const maintenanceInterval = 5000;

export const useCellMaintenance = (cell?: string) =>
  useQuery<Maintenance>(cell ? admin`/cells/${cell}/maintenance` : null, slow);

/** What is paused for the current cluster. */
export const useMaintenance = () =>
  useQuery<Maintenance>(
    standalone ? '/api/v1/system/maintenance' : '/api/console/maintenance',
    maintenanceInterval,
    standalone ? loadFromBroker : api.get,
  );
