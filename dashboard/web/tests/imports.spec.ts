import { expect, test } from '@playwright/test';
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const source = fileURLToPath(new URL('../src', import.meta.url));

test('no module imports itself through others, not even for types', () => {
  const imports = new Map<string, string[]>();
  for (const file of readdirSync(source, { recursive: true, encoding: 'utf8' }).filter((f) => /\.tsx?$/.test(f))) {
    const paths = readFileSync(join(source, file), 'utf8').match(/(?<=(?:from |import[ (])')\.[^']+/g) ?? [];
    imports.set(
      file.replace(/\.tsx?$/, ''),
      paths.map((path) => join(dirname(file), path)),
    );
  }
  const cycles: string[] = [];
  const visited = new Set<string>();
  function visit(module: string, importers: string[]) {
    if (importers.includes(module)) cycles.push([...importers.slice(importers.indexOf(module)), module].join(' > '));
    if (visited.has(module)) return;
    visited.add(module);
    for (const next of imports.get(module) ?? []) visit(next, [...importers, module]);
  }
  visit('main', []);
  expect(cycles).toEqual([]);
  expect(
    [...imports.keys()].filter((module) => !visited.has(module)),
    'unused modules',
  ).toEqual([]);
});
