import assert from 'node:assert/strict';
import { it } from 'node:test';
import { parseExact } from '../src/bigint.js';
import { encode, fromBase64, toBase64 } from '../src/codec.js';
import { encodeItem } from '../src/push.js';

let state = 1;
function pick<T>(...choices: T[]): T {
  state = (state * 48_271) % 2_147_483_647;
  return choices[state % choices.length] as T;
}

function text(): string {
  return Array.from({ length: pick(1, 2, 6) }, () => pick('a', '"', '\\', '\\ud800', '\n', '\0', 'é', '😀')).join('');
}

void it('converts text of any length to base64 and back', () => {
  for (const length of [0, 1, 8191, 8192, 8193, 300_000]) {
    const original = 'a'.repeat(length) + text().repeat(length % 1000);
    assert.equal(toBase64(original), Buffer.from(original).toString('base64'));
    assert.equal(fromBase64(toBase64(original)), original);
  }
});

void it('encodes an item as JSON.stringify does', () => {
  for (let n = 0; n < 500; n++) {
    const queue = text();
    const payload = pick<unknown>(null, text(), { key: [text(), 1.5] });
    const options = {
      partition: pick(undefined, '', text()),
      transactionId: text(),
      headers: pick<Record<string, string> | undefined>(undefined, {}, { key: text() }),
      dedupUntil: pick(undefined, 'started' as const),
    };
    assert.equal(encodeItem(queue, payload, options).json, JSON.stringify({ queue, ...options, payload }));
  }
});

void it('refuses a name that JSON would lose or the server would refuse', () => {
  const invalid = { code: 'invalid_argument' };
  for (const name of ['\ud800', NaN, () => 0] as string[]) {
    assert.throws(() => encodeItem(name, 1, {}), invalid);
    assert.throws(() => encodeItem('q', 1, { partition: name }), invalid);
    assert.throws(() => encodeItem('q', 1, { headers: { key: name } }), invalid);
    assert.throws(() => encodeItem('q', name, {}), invalid);
  }
});

void it('decodes an integer as bigint only if a number would change its value or its digits', () => {
  const cases: [string, unknown][] = [
    ['9007199254740992', 9007199254740992],
    ['9007199254740993', 9007199254740993n],
    ['-9007199254740993', -9007199254740993n],
    ['1000000000000000000', 1e18],
    ['1152921504606847000', 1152921504606847000n], // a number would print like it, but equal 2^60
    ['1152921504606846976', 2n ** 60n],
    ['1000000000000000000000', 10n ** 21n],
    ['1'.padEnd(400, '0'), 10n ** 399n], // a number would be infinite
    ['9007199254740993.5', 9007199254740994],
    ['0.9007199254740993', 0.9007199254740993],
    ['9007199254740993e0', 9007199254740992],
    ['1e-0000000000000001', 0.1],
    ['"9007199254740993"', '9007199254740993'],
  ];
  for (const [json, value] of cases) {
    for (let indent = 0; indent < 20; indent++) assert.equal(parseExact(' '.repeat(indent) + json), value);
  }
  assert.throws(() => parseExact('["a, 9007199254740993'), SyntaxError);
});

void it('decodes the values that it has encoded', () => {
  const lookalike = () => text() + pick(':9007199254740993,', '[ 9007199254740993', '') + text();
  const value = (depth: number): unknown =>
    pick<() => unknown>(
      () => pick(9007199254740993n, 1850000000000000300n, -(10n ** 30n), 2n ** 64n),
      () => pick(0, 0.30000000000000004, 2 ** 53, 1e20, 1e21, null),
      () => pick<unknown>(2 ** 64, 3.14159e20, -3.14159e20, 314159000000000000000n, 6.02214076e23),
      lookalike,
      () => (depth ? [value(depth - 1), value(depth - 1), value(depth - 1)] : []),
      () => (depth ? { [lookalike()]: value(depth - 1), ['__proto__']: value(depth - 1) } : {}),
    )();
  for (let n = 0; n < 5000; n++) {
    const original = value(3);
    assert.deepEqual(parseExact(encode(original)), original);
  }
});

void it('tells integers from digits in strings, whatever precedes them', () => {
  const digits = () => Array.from({ length: pick(15, 18, 24) }, () => pick(0, 1, 5, 9)).join('');
  const space = () => pick('', '', ' ', '\n\t');
  const piece = () => pick('a', '7', 'Z', 'é', '"', '\\', ':', ',', '[', ' ', `9${digits()}`, `a":9${digits()}`);
  const string = () => Array.from({ length: pick(0, 1, 2, 5) }, piece).join('');
  // Each returns JSON text and the value that it stands for.
  const scalar = (): [string, unknown] => {
    const integer = `${pick('', '-')}99${digits()}1`;
    const content = string();
    return pick<[string, unknown]>(
      [integer, BigInt(integer)],
      [`${integer}.5`, Number(`${integer}.5`)],
      [JSON.stringify(content), content],
    );
  };
  const list = (depth: number): [string, unknown] => {
    const elements = Array.from({ length: pick(0, 1, 4) }, () => value(depth - 1));
    return [`[${elements.map(([json]) => json).join()}]`, elements.map(([, element]) => element)];
  };
  const object = (depth: number): [string, unknown] => {
    const members = Array.from({ length: pick(0, 1, 4) }, () => ({ key: string(), value: value(depth - 1) }));
    const json = members.map(({ key, value }) => `${space()}${JSON.stringify(key)}${space()}:${value[0]}`);
    return [`{${json.join()}}`, Object.fromEntries(members.map(({ key, value }) => [key, value[1]]))];
  };
  const value = (depth: number): [string, unknown] => {
    const [json, parsed] = depth > 0 ? pick(scalar, list, object)(depth) : scalar();
    return [space() + json + space(), parsed];
  };
  for (let n = 0; n < 5000; n++) {
    const [json, expected] = value(3);
    assert.deepEqual(parseExact(json), expected, json);
  }
});

void it('ignores members that a library has added to all objects', (t) => {
  Reflect.set(Object.prototype, 'added', {});
  t.after(() => Reflect.deleteProperty(Object.prototype, 'added'));
  assert.deepEqual(parseExact('{"id":9007199254740993}'), { id: 9007199254740993n });
});

void it('writes an exponent only beyond 64 bits, so that other languages still read integers', () => {
  assert.equal(encode([1.7e18, 3.14159e20]), '[1700000000000000000,3.14159e+20]');
});
