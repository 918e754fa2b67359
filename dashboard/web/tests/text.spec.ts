import { expect, test } from '@playwright/test';
import { path, send } from '../src/api/http';
import { byteUnits, exactAmount, parseAmount } from '../src/lib/format';
import { indent, parseKeepingPayloads } from '../src/lib/json';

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

test('amounts are read exactly or refused', () => {
  for (const n of [0, 1, 1024, 1025, 20 * 2 ** 30, 1e15])
    expect(parseAmount(exactAmount(n, byteUnits), byteUnits)).toBe(n);
  expect(parseAmount('1.5KiB', byteUnits)).toBe(1536);
  for (const text of ['', '-1', '1,5', '1.5', '1 000', '0x10', '1 GB', '1 constructor', '9007199254740993'])
    expect(parseAmount(text, byteUnits), text).toBeUndefined();
});

test('a name that a browser would resolve as a dot segment is refused', async () => {
  await expect(send('DELETE', path`/api/v1/consumer-groups/g/queues/${'..'}`)).rejects.toThrow('cannot address');
});
