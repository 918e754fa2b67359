// Reads typed durations, sizes and counts, and throws an Error that says how to write what it cannot read.
// It mirrors the Go package internal/settings/parse; both are tested against the tables in that package's testdata.

/** An exact fraction. */
type Ratio = [numerator: bigint, denominator: bigint];
interface Term {
  number: Ratio;
  unit: string;
}
interface Scale {
  want: string;
  /** Largest first. Names are read in any letter case. */
  units: [size: number, names: string][];
}

const maxText = 100;
// Commas, spaces and apostrophes separate groups of three digits only.
const termPattern =
  /^((?:[1-9]\d{0,2}(?:[, '’]\d{3})+|\d+(?:_\d+)*)(?:\.\d+)?|\.\d+)(?:[eE]([+-]?\d{1,3}))? ?([A-Za-zµμ]*) ?/;
// 1.500 is fifteen hundred in much of the world.
const dottedThousands = /^[1-9]\d{0,2}\.\d{3}$/;
const decimalComma = /^0,\d|\d,(\d{1,2}|\d{4,})(\D|$)|\d{4},\d/;

const refusal = (text: string, reason: string) => new Error(`${JSON.stringify(text)} is ${reason}`);

function decimal(digits: string, exponent: number): Ratio {
  const [integer = '', fraction = ''] = digits.replace(/[, '’_]/g, '').split('.');
  const shift = exponent - fraction.length;
  return [BigInt(integer + fraction) * 10n ** BigInt(Math.max(shift, 0)), 10n ** BigInt(Math.max(-shift, 0))];
}

/** Splits "1h 30m" into numbers and units. Only a lone number may lack a unit. */
function terms(text: string, want: string): [Term, ...Term[]] {
  if (text.length > maxText) throw new Error(`the value is too long: want ${want}`);
  let rest = text.trim().replace(/\s+/g, ' ').replace(/^\+/, '');
  if (rest.startsWith('-')) throw refusal(text, `negative: want ${want}`);
  if (decimalComma.test(rest))
    throw refusal(text, 'ambiguous: write decimals with a point (1.5) and thousands in groups of three (1,500)');
  function next(first: boolean): Term {
    const [all, digits = '', exponent, unit = ''] = termPattern.exec(rest) ?? [];
    if (!all || (!unit && (!first || all !== rest))) throw refusal(text, `not ${want}`);
    if (!exponent && dottedThousands.test(digits))
      throw refusal(text, `ambiguous: write ${digits.replace('.', '')} or ${digits}0`);
    rest = rest.slice(all.length);
    return { number: decimal(digits, Number(exponent ?? 0)), unit };
  }
  const found: [Term, ...Term[]] = [next(true)];
  while (rest) found.push(next(false));
  return found;
}

// Lower-case m is left out: it also stands for milli and minutes.
const multipliers = new Map(
  Object.entries({ '': 1, k: 1e3, K: 1e3, thousand: 1e3, M: 1e6, million: 1e6, billion: 1e9 }),
);

function number(text: string, want: string): Ratio {
  const [{ number, unit }, ...more] = terms(text, want);
  const multiplier = multipliers.get(unit);
  if (!multiplier || more.length) throw refusal(text, `not ${want}`);
  return [number[0] * BigInt(multiplier), number[1]];
}

function checkRange(text: string, [n, d]: Ratio) {
  if (n > BigInt(Number.MAX_SAFE_INTEGER) * d) throw refusal(text, 'too large');
}

function whole(text: string, [n, d]: Ratio, noun = ''): number {
  checkRange(text, [n, d]);
  if (n % d) throw refusal(text, `not a whole number${noun}`);
  return Number(n / d);
}

/** Reads a whole number that is not negative, such as "5000", "5,000", "5 000", "5k" or "1.5M". */
export const parseCount = (text: string) => whole(text, number(text, 'a whole number such as 5000, 10k or 2M'));

/** Reads a number per second. It is written like a count, but may have a fraction and end in "/s". */
export function parseRate(text: string): number {
  const [n, d] = number(text.trim().replace(/\/s$/, ''), 'a number per second such as 0.5, 5000 or 10k');
  checkRange(text, [n, d]);
  return Number(`${n}e-${String(d).length - 1}`); // d is a power of ten
}

/** Writes a number so that parseRate reads it back. */
export const rateText = (n: number) => (dottedThousands.test(String(n)) ? `${n}0` : String(n));

const durations: Scale = {
  want: 'a duration such as 90s, 1h30m or 7d (units: ms, s, m, h, d, w)',
  units: [
    [604800e9, 'w week weeks'],
    [86400e9, 'd day days'],
    [3600e9, 'h hr hrs hour hours'],
    [60e9, 'm min mins minute minutes'],
    [1e9, 's sec secs second seconds'],
    [1e6, 'ms msec millisecond milliseconds'],
    [1e3, 'us µs μs'],
    [1, 'ns'],
  ],
};

const sizes: Scale = {
  want: 'a size such as 512KiB, 20GiB or 1.5GB (units: B, kB, KiB, MB, MiB, GB, GiB, TB, TiB)',
  units: [
    [2 ** 40, 'tib ti'],
    [1e12, 'tb'],
    [2 ** 30, 'gib gi'],
    [1e9, 'gb'],
    [2 ** 20, 'mib mi'],
    [1e6, 'mb'],
    [2 ** 10, 'kib ki'],
    [1e3, 'kb'],
    [1, 'b byte bytes'],
  ],
};

/** Adds up terms whose units decrease, as a multiple of `per`. A lone number without a unit is such a multiple already. */
function sum(text: string, { want, units }: Scale, per: number): { total: Ratio; hasUnit: boolean } {
  const found = terms(text, want);
  if (!found[0].unit) return { total: found[0].number, hasUnit: false };
  let [n, d, larger] = [0n, 1n, Infinity];
  for (const { number, unit } of found) {
    const [size] = units.find(([, names]) => names.split(' ').includes(unit.toLowerCase())) ?? [Infinity];
    if (size >= larger || unit === 'M') throw refusal(text, `not ${want}`); // M could mean months or millions
    [n, d, larger] = [n * number[1] + number[0] * BigInt(size) * d, d * number[1], size];
  }
  return { total: [n, d * BigInt(per)], hasUnit: true };
}

function durationIn(text: string, per: number, noun: string) {
  return /[\d\s]k\s*$/i.test(text) ? parseCount(text) : whole(text, sum(text, durations, per).total, noun);
}

/** Reads a duration such as "90", "1h30m" or "7 days" as whole seconds. A number without a unit is in seconds. */
export const parseSeconds = (text: string) => durationIn(text, 1e9, ' of seconds');

/** Like parseSeconds, for a field that counts milliseconds. */
export const parseMilliseconds = (text: string) => durationIn(text, 1e6, ' of milliseconds');

/** Reads a queue's rate limit, such as "1,000/hour", and returns its stored form, "1000/h". Empty means no limit. */
export function parseRateLimit(text: string): string {
  if (!text) return '';
  const slash = text.indexOf('/');
  if (slash < 0) throw new Error(`${JSON.stringify(text)} has no period: want a limit such as 10/s or 1/100ms`);
  const count = parseCount(text.slice(0, slash));
  const period = text
    .slice(slash + 1)
    .trim()
    .replace(/^(?=[a-z]+$)/i, '1');
  const { total, hasUnit } = sum(period, durations, 1e6);
  if (!hasUnit) throw new Error(`${JSON.stringify(period)} has no unit: want ${durations.want}`);
  const ns = whole(period, total, ' of milliseconds') * 1e6;
  if (count < 1 || count > 999_999) throw refusal(text, 'out of range: the count must be 1 to 999,999');
  if (ns === 0 || ns > 86400e9) throw refusal(text, 'out of range: the period must be 1ms to 1d');
  if (/^[1-9]\d*\/([1-9]\d*)?[smhd]$/.test(text)) return text;
  const [size, names] = durations.units.find(([size]) => ns % size === 0) ?? [1, 'ns'];
  return `${count}/${ns === size ? '' : ns / size}${names.replace(/ .*/, '')}`;
}

/** Reads a size such as "4096", "5 GB" or "1.1GiB". A size with a unit is rounded to the nearest byte, but never to 0. */
export function parseBytes(text: string): number {
  const { total, hasUnit } = sum(text, sizes, 1);
  const [n, d] = total;
  return whole(text, hasUnit && n > d ? [(2n * n + d) / (2n * d), 1n] : total, ' of bytes');
}

/** Reads bytes per second, such as "10 MiB/s". A number without a unit may have a fraction. */
export function parseByteRate(text: string): number {
  try {
    return parseRate(text);
  } catch {
    return parseBytes(text.trim().replace(/\/s$/, ''));
  }
}
