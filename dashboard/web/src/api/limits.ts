// Names, units and notation of plan limits.
import { bytes, byteUnits, duration, exactAmount, parseAmount, timeUnits, type Units } from '../lib/format';
import type { Level } from './control';
import { invalid } from './http';
import definitions from './limits.generated.json';

interface Kind {
  format: (n: number) => string;
  example: string;
  units?: Units;
  fractions?: boolean;
}

const number = (n: number) => n.toLocaleString('en', { maximumSignificantDigits: 16 });
const amount: Kind = { format: number, example: 'a whole number' };
const rate: Kind = { format: (n) => `${number(n)}/s`, example: 'a number', fractions: true };
const burst: Kind = { ...rate, format: number };
const size: Kind = { format: bytes, units: byteUnits, example: 'a size such as 512 KiB or 20 GiB' };
const time: Kind = { format: duration, units: timeUnits, example: 'a time such as 90 min or 7 d' };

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
}

const kinds: Partial<Record<string, Kind>> = { bytes: size, seconds: time };

/** The server's table of limits, with a row of its own for each burst. */
export const allLimits = definitions.flatMap((d): Limit[] => {
  const limit = { ...d, kind: d.unit.endsWith('_per_second') ? rate : (kinds[d.unit] ?? amount) };
  if (!d.burst) return [limit];
  const label = d.label.replace(/rate$/, 'burst');
  return [limit, { field: d.burst, label, about: 'Allowed at once', kind: burst, unset: 'Twice the rate' }];
});

/** Leaves out the limits whose value each key sets. Plans and clusters set only their mode. */
export const planLimits = allLimits.filter((l) => l.field);

/** The limits that a single API key can also have. */
export const keyLimits = planLimits.filter((l) => /^(max_)?(req|msgs)_/.test(l.field));

export const limitOf = ({ name }: Pick<Level, 'name'>): Limit =>
  allLimits.find((l) => l.name === name) ?? { field: '', label: name, about: '', kind: amount };

export function showLimit(limit: Limit, value: number | null | undefined): string {
  if (typeof value !== 'number') return limit.unset ?? 'Unlimited';
  return value === 0 && limit.name ? 'Blocked' : limit.kind.format(value);
}

/** The inverse of parseLimit. */
export function limitText(limit: Limit, value: number | null | undefined): string {
  if (value === undefined) return '';
  return value === null ? 'unlimited' : exactAmount(value, limit.kind.units);
}

/** Reads a form field: undefined if it is empty, null for "unlimited". Throws on anything it cannot read exactly. */
export function parseLimit({ field, label, kind }: Limit, input: string): number | null | undefined {
  const text = input.trim();
  if (!text) return undefined;
  if (text.toLowerCase() === 'unlimited') return null;
  const value =
    kind.fractions && /^\d{1,15}(\.\d+)?(e-\d+)?$/.test(text) ? Number(text) : parseAmount(text, kind.units);
  if (value === undefined) throw invalid(field, `${label}: enter ${kind.example}, or "unlimited".`);
  return value;
}

/** The part of a limit in use, from 0 to 1, if it has a level. */
export function usedShare({ used, limit, burst }: Level): number | undefined {
  const capacity = burst ?? limit;
  return used !== null && capacity ? used / capacity : undefined;
}

export const nearlyFull = 0.8;

const recentMs = 5 * 60_000;

export const refusedRecently = (level: Level) =>
  !!level.last_refused_at && Date.now() - Date.parse(level.last_refused_at) < recentMs;
