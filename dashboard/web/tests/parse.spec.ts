import { expect, test } from '@playwright/test';
import { readFileSync } from 'node:fs';
import { readNames, showNames } from '../src/lib/names';
import { parseBytes, parseCount, parseMilliseconds, parseRate, parseRateLimit, parseSeconds } from '../src/lib/parse';
import { taskCall } from '../src/lib/tasks';

/** Each name has a table in internal/settings/parse/testdata, which the Go parser passes too. */
const parsers: Record<string, (text: string) => unknown> = {
  count: parseCount,
  rate: parseRate,
  ratelimit: parseRateLimit,
  seconds: parseSeconds,
  milliseconds: parseMilliseconds,
  bytes: parseBytes,
};

for (const [name, parse] of Object.entries(parsers)) {
  test(`${name} is read as the server reads it`, () => {
    const file = new URL(`../../../internal/settings/parse/testdata/${name}.json`, import.meta.url);
    const table = JSON.parse(readFileSync(file, 'utf8')) as { valid: object; invalid: Record<string, string> };
    for (const [text, value] of Object.entries(table.valid)) expect(parse(text), text).toBe(value);
    for (const [text, error] of Object.entries(table.invalid)) expect(() => parse(text), text).toThrow(error);
  });
}

test('a list of names is split at commas and line breaks, and never guessed', () => {
  for (const text of ['mail, thumbs', 'mail,thumbs,', ' mail\r\n\nthumbs\u200b', '"mail", "thumbs"'])
    expect(readNames(text), text).toEqual(['mail', 'thumbs']);
  for (const text of ['mail thumbs', 'mail;thumbs', '"mail, thumbs', '["mail"]', "'mail'", '"mail" "thumbs"'])
    expect(() => readNames(text), text).toThrow('ambiguous');
  const names = ['mail, thumbs', ' a', 'b"c', '"d"', 'e\nf', 'g\\', '\u200bh'];
  expect(readNames(showNames(names))).toEqual(names);
});

test('tasks are shown as calls, even from the start of their payload', () => {
  for (const [payload, call] of [
    [
      '{"task":"f","args":[9007199254740993,"a\\",null]"],"kwargs":{"k":{"n":[null]}},"id',
      'f(9007199254740993, "a\\",null]", k={"n": [None]})',
    ],
    ['{ "task": "f", "args": [] }', 'f()'],
    ['{"task":"f","args":[1],"kw', 'f(1…'],
    ['{"task":"f","body":[[2,3],{},{"callb', 'f(2, 3)'],
    ['{"task":"f","body":[[],{"k":"a, }', 'f(k="a, }…'],
    [`{"task":"f","argsrepr":"(2, \\"it's\\")","kwargsrepr":"{'k': 1}","body":"gA`, `f(2, "it's") {'k': 1}`],
    ['{"task":"f","argsrepr":"(2, 3', 'f(2, 3…'],
    ['{"task":"f","args":[1],"user":7}', undefined],
    ['{"task":"f","body":"text"}', undefined],
    ['["task"]', undefined],
  ])
    expect(taskCall(payload)).toBe(call);
});
