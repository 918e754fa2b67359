import { expect, test } from '@playwright/test';
import { path, send } from '../src/api/http';
import { amounts } from '../src/lib/amounts';
import { indent, parseKeepingPayloads } from '../src/lib/json';
import { readName, showName } from '../src/lib/names';

test('payloads keep their exact text', () => {
  for (const data of ['null', '1e400', '"a\\"}\\\\"', '"data"', '[]', '{"data": {"a":1,"a":2}}', '[[{}],"]"]']) {
    expect(parseKeepingPayloads(`[{"queue":"data","data": ${data},"n":1},{"data":${data}}]`)).toEqual([
      { queue: 'data', data, n: 1 },
      { data },
    ]);
  }
});

test('payloads are indented like JSON.stringify', () => {
  const value = { a: [1, [], {}, [{ 'b,:': '{"' }]], c: null };
  expect(indent(JSON.stringify(value))).toBe(JSON.stringify(value, null, 2));
});

test('amounts are written exactly', () => {
  for (const { parse, text } of Object.values(amounts))
    for (const n of [0, 1, 1024, 1025, 5400, 5e9, 20 * 2 ** 30, 1e15]) expect(parse(text(n))).toBe(n);
  expect(amounts.rate.parse(amounts.rate.text(1.125))).toBe(1.125);
  expect(amounts.seconds.describe(90_061)).toBe('1 day 1 hour 1 minute 1 second');
});

test('names that look alike are shown differently, and can be typed as shown', () => {
  const odd = ['a ', ' a', 'a  b', 'a\u00a0b', 'a\u200b', 'a\tb', '"a "', ' '];
  for (const name of odd) expect(showName(name)).toMatch(/^"(?!.* {2})[ -~]*"$/);
  for (const name of ['a', 'a b', '"a"', '"', 'Łódź', '👩‍💻']) expect(showName(name)).toBe(name);
  for (const name of [...odd, '"a"']) expect(readName(showName(name))).toBe(name);
  expect(readName('\u200b orders\u00a0')).toBe('orders');
});

test('a name that a browser would resolve as a dot segment is refused', async () => {
  await expect(send('DELETE', path`/api/v1/consumer-groups/g/queues/${'..'}`)).rejects.toThrow('cannot address');
});
