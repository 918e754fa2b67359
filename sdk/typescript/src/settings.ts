import { invalidArgument } from './errors.js';
import { seconds } from './time.js';
import type * as wire from './wire.js';

export type QueueSettings = Omit<wire.QueueOptions, 'retentionEnabled'>;

export interface QueueChanges extends Partial<QueueSettings> {
  /** Is `completedRetentionSeconds` in milliseconds, and must be positive. */
  completedRetentionMs?: number;
}

type Options = Partial<wire.QueueOptions>;

const PERIODS = ['retentionSeconds', 'completedRetentionSeconds'] as const;

export function toOptions(changes: QueueChanges): Options {
  const { completedRetentionMs, ...options } = changes;
  if ('retentionEnabled' in options) {
    throw invalidArgument('omit retentionEnabled: a retention period takes effect when it is set, and 0 turns it off');
  }
  if (completedRetentionMs === undefined) return options;
  if (options.completedRetentionSeconds !== undefined) {
    throw invalidArgument('give either completedRetentionMs or completedRetentionSeconds');
  }
  return { ...options, completedRetentionSeconds: seconds('completedRetentionMs', completedRetentionMs) };
}

/** A period that is stored but has no effect shows as 0. */
export function toSettings({ retentionEnabled, ...settings }: wire.QueueOptions): QueueSettings {
  return retentionEnabled ? settings : { ...settings, retentionSeconds: 0, completedRetentionSeconds: 0 };
}

export function setsRetention(changes: Options): boolean {
  return PERIODS.some((period) => Number(changes[period]) > 0);
}

/** The server has one switch for both periods. An inactive period is cleared, or it would begin to delete messages. */
export function withRetentionSwitch(changes: Options, stored: Options): Options {
  const options = { ...changes, retentionEnabled: true };
  for (const period of PERIODS) {
    if (!stored.retentionEnabled && stored[period] && options[period] === undefined) options[period] = 0;
  }
  return options;
}
