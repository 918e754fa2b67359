// Names, units and notation of plan limits.
import { bytes, byteUnits, duration, exactAmount, parseAmount, timeUnits, type Units } from '../lib/format';
import type { Level } from './control';
import { invalid } from './http';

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
}

const burstOf = (field: string, label: string): Limit => ({
  field,
  label,
  about: 'Allowed at once',
  kind: burst,
  unset: 'Twice the rate',
});

/** The limits that a single API key can also have. */
export const keyLimits: Limit[] = [
  { field: 'max_req_per_sec', name: 'req', label: 'Request rate', about: 'Requests per second', kind: rate },
  burstOf('req_burst', 'Request burst'),
  { field: 'max_msgs_per_sec', name: 'msgs', label: 'Message rate', about: 'Messages per second', kind: rate },
  burstOf('msgs_burst', 'Message burst'),
];

export const planLimits: Limit[] = [
  ...keyLimits,
  {
    field: 'max_delivery_per_sec',
    name: 'delivery',
    label: 'Delivery rate',
    about: 'Messages delivered per second',
    kind: rate,
    unset: 'Shares the message rate',
  },
  burstOf('delivery_burst', 'Delivery burst'),
  {
    field: 'max_delay_ms',
    label: 'Throttling delay',
    about: 'Milliseconds a request may wait instead of getting 429',
    kind: amount,
    unset: 'Off',
  },
  { field: 'monthly_msgs_quota', name: 'month', label: 'Monthly messages', about: 'Per calendar month', kind: amount },
  { field: 'max_retained_bytes', name: 'storage', label: 'Storage', about: 'Size of all stored payloads', kind: size },
  {
    field: 'max_retention_seconds',
    name: 'retention',
    label: 'Retention',
    about: 'Longest a queue may set',
    kind: time,
  },
  { field: 'max_queues', name: 'queues', label: 'Queues', about: 'In the cluster', kind: amount },
  { field: 'max_partitions_per_queue', name: 'partitions', label: 'Partitions', about: 'Per queue', kind: amount },
  {
    field: 'max_parked_pops',
    name: 'parked',
    label: 'Parked polls',
    about: 'Long polls waiting at once',
    kind: amount,
  },
  { field: 'max_payload_bytes', name: 'payload', label: 'Payload size', about: 'Per message', kind: size },
  { field: 'max_batch_items', name: 'batch', label: 'Batch size', about: 'Messages per request', kind: amount },
  { field: 'max_body_bytes', name: 'body', label: 'Body size', about: 'Per request', kind: size },
];

/** Limits whose value each key sets. Plans and clusters set only their mode. */
export const perKeyLimits: Limit[] = [
  { field: '', name: 'key_req', label: 'Key request rate', about: 'Of one API key', kind: rate, unset: 'Set per key' },
  { field: '', name: 'key_msgs', label: 'Key message rate', about: 'Of one API key', kind: rate, unset: 'Set per key' },
];

export const allLimits = [...planLimits, ...perKeyLimits];

export const limitOf = ({ name }: Level): Limit =>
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
