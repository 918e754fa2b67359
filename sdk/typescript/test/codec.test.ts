import assert from 'node:assert/strict';
import { it } from 'node:test';
import { encodeItem } from '../src/push.js';

let state = 1;
function pick<T>(...choices: T[]): T {
  state = (state * 48_271) % 2_147_483_647;
  return choices[state % choices.length] as T;
}

function text(): string {
  return Array.from({ length: pick(1, 2, 6) }, () => pick('a', '"', '\\', '\\ud800', '\n', '\0', 'é', '😀')).join('');
}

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
