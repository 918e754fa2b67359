import { mark, parseExact, stringifyExact } from './bigint.js';
import { describe, invalidArgument, isError } from './errors.js';

/** Converts payloads to and from JSON text. Use one for decimals that a `number` would round, or for your own types. */
export interface Codec<T> {
  encode(value: T): string;
  decode(json: string): T;
}

/** How a queue converts its payloads. A consumer dead-letters a message for which `codec.decode` or `parse` throws. */
export interface PayloadOptions<T> {
  /** Replaces the default conversion, which is JSON with `bigint` for integers that a `number` would round. */
  codec?: Codec<T>;
  /**
   * Validates a payload, as a schema library's `parse` does. A consumer's handler gets its result. A push is refused if it
   * throws for the payload's JSON form, and otherwise sends the original.
   */
  parse?: (value: unknown) => T;
}

// JSON.stringify escapes a surrogate only if it is unpaired.
const UNPAIRED_SURROGATE = /(?<!\\)(?:\\\\)*\\ud[89a-f]/;

/** A replacer for `JSON.stringify`. `value` is the result of any `toJSON`; `this[key]` is the original. */
function refuseLossyValue(this: Record<string, unknown>, key: string, value: unknown): unknown {
  if (typeof value === 'bigint') return mark(value);
  const loss = describeLoss(value, this, key);
  if (loss) throw new TypeError(key ? `${JSON.stringify(key)} is ${loss}` : `the value is ${loss}`);
  // Plain digits would come back as a bigint. Smaller numbers keep them, since other languages read those as 64-bit integers.
  if (typeof value === 'number' && Math.abs(value) >= 2 ** 64) return mark(value.toExponential());
  return value;
}

function describeLoss(value: unknown, parent: Record<string, unknown>, key: string): string | undefined {
  switch (typeof value) {
    case 'number':
      return Number.isFinite(value) ? undefined : `${value}, which JSON lacks`;
    case 'function':
    case 'symbol':
      return `a ${typeof value}`;
    case 'undefined':
      return Array.isArray(parent) ? 'undefined in an array; use null' : undefined;
    case 'object':
      if (value === null) return typeName(parent[key]) === 'Date' ? 'an invalid Date' : undefined;
      return Array.isArray(value) ? undefined : describeObjectLoss(value);
    default:
      return undefined;
  }
}

function describeObjectLoss(value: object): string | undefined {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (prototype === null || prototype === Object.prototype) return undefined;
  if ('then' in value && typeof value.then === 'function') return 'a Promise; await it';
  if (isError(value)) return 'an Error; send its message instead';
  const name = typeName(value);
  if (name === 'String' || name === 'Boolean') return undefined;
  if (name === 'Number') return describeLoss(Number(value), {}, '');
  const hasGetters = () =>
    Object.entries(Object.getOwnPropertyDescriptors(prototype)).some(
      ([key, each]) => key !== '__proto__' && 'get' in each,
    );
  // JSON has only an object's own enumerable properties: no entries, bytes or private fields.
  const lost =
    (name !== 'Object' && Symbol.iterator in value) ||
    (Object.keys(value).length === 0 && (name !== 'Object' || hasGetters()));
  return lost ? `of type ${name === 'Object' ? value.constructor.name : name}; convert it to plain data` : undefined;
}

/** Returns a name such as `Date` or `Map`, also for an object of another realm. */
function typeName(value: unknown): string {
  return Object.prototype.toString.call(value).slice(8, -1);
}

/** A replacer makes `JSON.stringify` slower, and a string needs none. */
function stringify(value: unknown): string | undefined {
  return typeof value === 'string' ? JSON.stringify(value) : stringifyExact(value, refuseLossyValue);
}

/** Returns JSON text. It refuses values that `JSON.stringify` would silently change or that the server would refuse. */
export function encode<T>(value: T, codec?: Codec<T>): string {
  try {
    const json = codec ? codec.encode(value) : stringify(value);
    if (json === undefined) throw new TypeError('the value is missing; use null for an empty one');
    // A codec's text becomes part of the request body, so it must be exactly one JSON value.
    const canonical = codec ? JSON.stringify(JSON.parse(json)) : json;
    if (canonical.includes('\\ud') && UNPAIRED_SURROGATE.test(canonical)) {
      throw new TypeError('a string has an unpaired surrogate, such as half an emoji');
    }
    return json;
  } catch (error) {
    throw invalidArgument(`cannot encode as JSON: ${describe(error)}`, error);
  }
}

/** Encodes a queue's payload. With `parse`, it refuses one that the queue's consumer would dead-letter. */
export function encodePayload<T>(value: T, options: PayloadOptions<T> = {}): string {
  const json = encode(value, options.codec);
  if (!options.parse) return json;
  try {
    const result = decode(options, parseExact(json), json);
    // A push does not wait for an async `parse`, whose unhandled rejection would end the process.
    if (result instanceof Promise) result.catch(() => undefined);
  } catch (error) {
    throw invalidArgument(`the queue's parse refuses the payload: ${describe(error)}`, error);
  }
  return json;
}

/** Decodes a payload from its JSON text if there is a codec, and otherwise takes the parsed value. */
export function decode<T>({ codec, parse }: PayloadOptions<T>, parsed: unknown, json = 'null'): T {
  const value = codec ? codec.decode(json) : parsed;
  return parse ? parse(value) : (value as T);
}

/**
 * Returns the unparsed text of `data` in each element of `{"messages": [...]}`. Node 20's `JSON.parse` cannot give
 * access to it. The response must be valid JSON.
 */
export function payloadTexts(response: string): (string | undefined)[] {
  const MESSAGE_DEPTH = 3;
  const texts: (string | undefined)[] = [];
  let depth = 0;
  let lastString = 0;
  let start = -1;
  for (let i = 0; i < response.length; i++) {
    const char = response[i];
    if (char === '"') {
      lastString = i;
      while (response[++i] !== '"') if (response[i] === '\\') i++;
    } else if (char === '{' || char === '[') {
      if (++depth === MESSAGE_DEPTH) texts.push(undefined);
    } else if (char === ':') {
      if (depth === MESSAGE_DEPTH && response.startsWith('"data"', lastString)) start = i + 1;
    } else if (char === ',' || char === '}' || char === ']') {
      if (depth === MESSAGE_DEPTH && start >= 0) {
        texts[texts.length - 1] = response.slice(start, i).trim();
        start = -1;
      }
      if (char !== ',') depth--;
    }
  }
  return texts;
}

const utf8 = new TextEncoder();

export function toBase64(text: string): string {
  const CHUNK_BYTES = 8192; // each byte is an argument, and runtimes limit their number
  const bytes = utf8.encode(text);
  let binary = '';
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
    binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + CHUNK_BYTES)) as string;
  }
  return btoa(binary);
}

export function fromBase64(base64: string): string {
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i++) bytes[i] = binary.charCodeAt(i);
  return new TextDecoder().decode(bytes);
}
