import assert from 'node:assert/strict';
import { it } from 'node:test';
import { encode } from '../src/codec.js';

const kept = [
  null,
  true,
  0,
  -1.5e300,
  '',
  'é"\\\n😀',
  new Date(0),
  Object.create(null) as object,
  { absent: undefined },
];
const lost = [NaN, Infinity, 1n, () => 0, Symbol(), new Map([[1, 2]]), new Date(NaN), [undefined], '\ud800', Array(1)];

let state = 1;
function random(below: number): number {
  state = (state * 48_271) % 2_147_483_647;
  return state % below;
}

/** Puts a value at some depth of arrays and objects. */
function nest(value: unknown): unknown {
  for (let depth = random(25); depth > 0; depth--) {
    const sibling = kept[random(kept.length)];
    value = random(2) === 0 ? [sibling, value] : { first: value, second: sibling };
  }
  return value;
}

void it('encodes like JSON.stringify at any depth, and refuses what that would lose', () => {
  for (let n = 0; n < 50; n++) {
    for (const value of kept.map(nest)) assert.equal(encode(value), JSON.stringify(value));
    for (const value of lost.map(nest)) assert.throws(() => encode(value), { code: 'invalid_argument' });
  }
});

void it('refuses a cycle', () => {
  const cycle: unknown[] = [];
  cycle.push(cycle, cycle);
  assert.throws(() => encode(cycle), /circular/);
});

void it('calls a getter once', () => {
  let calls = 0;
  const counter = Object.defineProperty({}, 'n', { enumerable: true, get: () => ++calls });
  assert.equal(encode([counter]), '[{"n":1}]');
});
