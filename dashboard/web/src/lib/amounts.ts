// The kinds of number that a form can ask for.
import { bytes, plural, type Units } from './format';
import { parseByteRate, parseBytes, parseCount, parseMilliseconds, parseRate, parseSeconds, rateText } from './parse';

interface Amount {
  /** Throws if the text is not understood. */
  parse: (text: string) => number;
  /** Short and exact; parse reads it back. */
  text: (n: number) => string;
  /** Spelled out, to confirm what was understood. */
  describe: (n: number) => string;
}

const number = (n: number) => n.toLocaleString('en', { maximumSignificantDigits: 16 });

/** Writes n in the largest unit that divides it. */
const exact = (units: Units) => (n: number) => {
  const unit = Object.entries(units).findLast(([, size]) => n >= size && n % size === 0);
  return unit ? `${n / unit[1]} ${unit[0]}` : String(n);
};

const timeUnits = [
  ['ms', 'millisecond', 1],
  ['s', 'second', 1000],
  ['min', 'minute', 60_000],
  ['h', 'hour', 3_600_000],
  ['d', 'day', 86_400_000],
] as const;

/** A duration that is counted in units of `ms` milliseconds. */
function duration(parse: Amount['parse'], ms: number): Amount {
  const units = timeUnits
    .filter(([, , size]) => size >= ms)
    .map(([short, long, size]) => ({ short, long, size: size / ms }));
  function describe(n: number) {
    const parts = units.flatMap(({ long, size }, i) => {
      const whole = Math.floor((n % (units[i + 1]?.size ?? Infinity)) / size);
      return whole > 0 ? [plural(whole, long)] : [];
    });
    return parts.reverse().join(' ') || String(n);
  }
  return { parse, describe, text: exact(Object.fromEntries(units.map((u) => [u.short, u.size]))) };
}

const sizeUnits = { B: 1, kB: 1e3, KiB: 2 ** 10, MB: 1e6, MiB: 2 ** 20, GB: 1e9, GiB: 2 ** 30, TB: 1e12, TiB: 2 ** 40 };

const describeBytes = (n: number) => plural(n, 'byte') + (n < 1024 ? '' : ` (${bytes(n)})`);

export const amounts = {
  count: { parse: parseCount, text: String, describe: number },
  signed: {
    parse: (text) => (/^-\d/.test(text) ? -parseCount(text.slice(1)) : parseCount(text)),
    text: String,
    describe: number,
  },
  /** A number that may have a fraction. */
  rate: { parse: parseRate, text: rateText, describe: number },
  bytes: { parse: parseBytes, text: exact(sizeUnits), describe: describeBytes },
  byteRate: { parse: parseByteRate, text: (n) => (n % 1 ? rateText(n) : exact(sizeUnits)(n)), describe: describeBytes },
  seconds: duration(parseSeconds, 1000),
  milliseconds: duration(parseMilliseconds, 1),
} satisfies Record<string, Amount>;

export type AmountKind = keyof typeof amounts;
