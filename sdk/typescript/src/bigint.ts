// JSON for integers that a `number` would round. Node 20 has neither `JSON.rawJSON` nor a reviver's source text, so such
// an integer passes through the native functions as a string with a random prefix.

/** A number keeps the digits of every shorter integer. */
const MIN_DIGITS = 16;
/** V8 searches faster for the repeated `\d` than for a count in braces. */
const LONG_DIGITS = new RegExp(`${'\\d'.repeat(MIN_DIGITS)}+`, 'g');

let prefix = '';
let marks = 0;

/** Returns the string that stands for a JSON number. */
export function mark(integer: bigint | string): string {
  prefix ||= `bigint-${crypto.randomUUID()}:`;
  marks++;
  return prefix + integer.toString();
}

/** Is `JSON.stringify` for a replacer that may return the result of `mark`. */
export function stringifyExact(value: unknown, replacer: (key: string, value: unknown) => unknown): string | undefined {
  const before = marks;
  const json = JSON.stringify(value, replacer);
  return marks === before ? json : json.replace(new RegExp(`"${prefix}([-+.e\\d]+)"`, 'g'), '$1');
}

/** Is `JSON.parse`, but an integer whose value or digits a number would change becomes a `bigint`. */
export function parseExact(json: string): unknown {
  let marked = '';
  let copied = 0;
  let outside = 0;
  LONG_DIGITS.lastIndex = 0;
  for (let match; (match = LONG_DIGITS.exec(json));) {
    let start = match.index;
    const end = LONG_DIGITS.lastIndex;
    if (end - start === MIN_DIGITS && json[start] !== '9') continue; // below 2^53
    if (json[start - 1] === '-') start--;
    if (start > 0 && !precedesValue(json.charCodeAt(start - 1))) continue;
    if (json[end] === '.' || json[end] === 'e' || json[end] === 'E') continue;
    outside = skipStrings(json, lastStringEnd(json, outside, start), start);
    if (outside > start) continue;
    marked += `${json.slice(copied, start)}"${mark(json.slice(start, end))}"`;
    copied = end;
  }
  return copied === 0 ? JSON.parse(json) : unmark(JSON.parse(marked + json.slice(copied)));
}

/** Whether it is white space, a colon, a comma or an opening bracket. */
function precedesValue(code: number): boolean {
  return code === 0x3a || code === 0x2c || code === 0x5b || code <= 0x20;
}

/**
 * Returns the last position up to `to` that certainly follows a string, or else `from`. A quote after a lowercase
 * letter neither opens a string nor is escaped. Most keys end like that, so the text before them need not be read.
 */
function lastStringEnd(json: string, from: number, to: number): number {
  for (let at = to; at > from; at--) {
    if (json[at - 1] !== '"') continue;
    const last = json.charCodeAt(at - 2);
    if (last >= 0x61 && last <= 0x7a) return at;
  }
  return from;
}

/** Returns `to`, or the end of the string that contains it. `from` is outside any string. */
function skipStrings(json: string, from: number, to: number): number {
  let at = from;
  for (; at < to; at++) {
    if (json[at] !== '"') continue;
    while (++at < json.length && json[at] !== '"') if (json[at] === '\\') at++;
  }
  return at;
}

/** Replaces marks in place, which is several times faster than a reviver. */
function unmark(value: unknown): unknown {
  if (typeof value === 'string') {
    return value.length > prefix.length && value.startsWith(prefix) ? toInteger(value.slice(prefix.length)) : value;
  }
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) value[i] = unmark(value[i]);
  } else if (typeof value === 'object' && value !== null) {
    const members = value as Record<string, unknown>;
    // V8 reads members fastest in this form of loop. Writing one is slow, so only a mark is written.
    for (const key in members) {
      if (!Object.prototype.hasOwnProperty.call(members, key)) continue;
      const member = members[key];
      const restored = unmark(member);
      if (restored !== member) members[key] = restored;
    }
  }
  return value;
}

/** Returns a number only if it has both the value and the digits of the integer. Printing is slow, so it comes last. */
function toInteger(digits: string): bigint | number {
  const exact = BigInt(digits);
  const rounded = Number(exact);
  return Number.isFinite(rounded) && BigInt(rounded) === exact && String(rounded) === digits ? rounded : exact;
}
