// Names, units and notation of plan limits.
import type { AmountKind } from '../lib/amounts';
import { bytes, count, duration } from '../lib/format';
import { explainInvalid } from '../lib/validation';
import definitions from './limits.generated.json';

interface Kind {
  format: (n: number) => string;
  typed: AmountKind;
  /** The kind of a rate's burst. */
  burst?: Kind;
}

const number = (n: number) => n.toLocaleString('en', { maximumSignificantDigits: 16 });
const amount: Kind = { format: number, typed: 'count' };
const rateOf = (burst: Kind): Kind => ({ ...burst, burst, format: (n) => `${burst.format(n)}/s` });
const rate = rateOf({ format: number, typed: 'rate' });
const size: Kind = { format: bytes, typed: 'bytes' };
const time: Kind = { format: duration, typed: 'seconds' };

export interface Limit {
  field: string;
  label: string;
  about: string;
  kind: Kind;
  /** Its name in modes, levels and error responses. */
  name?: string;
  /** What null means, if not "Unlimited". */
  unset?: string;
  /** The plan feature that it limits. */
  feature?: string;
  /** The field of a rate's burst. */
  burst?: string;
  /** The limit under which an API key can have this rate too. */
  key?: string;
  /** What a tenant can do when it refuses a request. The server's refusals say the same. */
  advice?: string;
}

/** A limit of one cluster, with its use. */
export interface Level {
  name: string;
  field?: string;
  mode: string;
  limit: number | null;
  burst: number | null;
  used: number | null;
  /** For storage: once it is full, pushes resume at this usage. */
  resume_at?: number;
  refused: number;
  shadowed: number;
  last_refused_at: string | null;
}

const kinds: Partial<Record<string, Kind>> = {
  bytes: size,
  bytes_per_second: rateOf({ format: bytes, typed: 'byteRate' }),
  seconds: time,
  milliseconds: { format: (n) => `${number(n)} ms`, typed: 'milliseconds' },
};

/** The server's table of limits, with a row of its own for each burst. */
export const allLimits = definitions.flatMap((d): Limit[] => {
  const limit = { ...d, kind: kinds[d.unit] ?? (d.unit.endsWith('_per_second') ? rate : amount) };
  const kind = limit.kind.burst;
  if (!d.burst || !kind) return [limit];
  const label = d.label.replace(/rate$/, 'burst');
  const { feature, key } = d;
  const unset = d.name === 'bytes' ? 'Twice the rate, or one payload' : 'Twice the rate';
  return [limit, { field: d.burst, label, about: 'Allowed at once', kind, unset, feature, key }];
});

/** Leaves out the limits whose value each key sets. Plans and clusters set only their mode. */
export const planLimits = allLimits.filter((l) => l.field);

function groupOf({ name = '', feature, kind }: Limit) {
  if (feature) return feature === 'kv' ? 'Key-value store' : 'Other features';
  if (['rate', 'byteRate', 'milliseconds'].includes(kind.typed)) return 'Rates';
  return ['payload', 'batch', 'body'].includes(name) ? 'Request sizes' : 'Capacity';
}

/** All limits under headings. */
export const limitGroups = ['Rates', 'Capacity', 'Request sizes', 'Key-value store', 'Other features'].map((title) => ({
  title,
  limits: allLimits.filter((l) => groupOf(l) === title),
}));

/** The limits that a single API key can also have. */
export const keyLimits = planLimits.filter((l) => l.key);

export const limitOf = ({ name }: Pick<Level, 'name'>): Limit =>
  allLimits.find((l) => l.name === name) ?? { field: '', label: name, about: '', kind: amount };

export const countsBytes = (level: Pick<Level, 'name'>) => limitOf(level).kind.typed === 'byteRate';

/** Writes a rate's burst, or what a request takes of it. */
export const showBurst = (level: Pick<Level, 'name'>, n: number) => (countsBytes(level) ? bytes(n) : count(n));

export function showLimit(limit: Limit, value: number | null | undefined): string {
  if (typeof value !== 'number') return limit.unset ?? 'Unlimited';
  return value === 0 && limit.name ? 'Blocked' : limit.kind.format(value);
}

/** The properties of a limit's AmountInput. The words are those of queenctl. */
export const limitField = ({ field, label, kind, unset }: Limit) => ({
  name: field,
  label,
  kind: kind.typed,
  words: unset ? ['unlimited', unset === 'Off' ? 'off' : 'default'] : ['unlimited'],
});

/** Replaces the fields of limits in a server's message with the labels that forms show. */
export const withLabels = (message: string) =>
  message.replace(/(?<![\w-])[a-z]+(_[a-z]+)+\b/g, (word) => planLimits.find((l) => l.field === word)?.label ?? word);

/** Rewrites a server's error about a limit in the words of the forms, which also a preview's dialog must use. */
export function explainLimitError(message: string, field: string): string {
  const name = /^(?:limits|overrides)\.(\w+)$/.exec(field)?.[1];
  const limit = planLimits.find((l) => l.field === name);
  if (!limit) return message;
  const cause = message.replace(`${field}: `, '');
  const namesItself = planLimits.some((l) => cause.startsWith(`${l.field} `));
  return withLabels(namesItself ? `${cause}.` : explainInvalid(message, field, limit.label));
}

/** The part of a count or size that is in use, from 0 to 1, if it has a level. */
export function usedShare({ used, limit, burst }: Level): number | undefined {
  return used !== null && limit && burst === null ? used / limit : undefined;
}

export const nearlyFull = 0.8;

const recentMs = 5 * 60_000;

export const refusedRecently = (level: Pick<Level, 'last_refused_at'>) =>
  !!level.last_refused_at && Date.now() - Date.parse(level.last_refused_at) < recentMs;
