import { bytes, count } from '../lib/format';
import type { Limits, Price } from './control';

export interface Offer {
  code: string;
  name: string;
  price?: Price;
  limits: Limits;
  features: Partial<Record<string, boolean>>;
  current?: boolean;
}

/** What one cluster would cost if its usage stays as it is. */
export interface Estimate {
  this_month: string;
  full_month: string;
}

export const money = (amount = '0', currency: string) =>
  `${amount.replace(/^\d+/, (whole) => BigInt(whole).toLocaleString('en'))} ${currency}`;

export const describeFee = (p?: Price) => (p ? `${money(p.monthly_fee, p.currency)} a month` : 'No charge');

/** One sentence for each kind of usage that a price covers. */
export function describeRates(p?: Price): string[] {
  if (!p) return [];
  const rate = (included: string | 0 | undefined, amount: string | undefined, unit: string) =>
    [included && `${included} included`, amount && `${money(amount, p.currency)} per ${unit}`]
      .filter(Boolean)
      .join(', then ');
  return [
    rate(p.included_messages && `${count(p.included_messages)} messages`, p.per_million_messages, 'million messages'),
    rate(p.included_bytes && `${bytes(p.included_bytes)} of storage`, p.per_gib_month, 'GiB-month'),
  ].filter(Boolean);
}

export const describePrice = (p?: Price) => [describeFee(p), ...describeRates(p)].join('; ');
