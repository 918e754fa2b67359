import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';

await test('imports form no cycle, even for types', () => {
  const checked = new Set<string>();
  const visit = (file: string, importers: string[]) => {
    const chain = [...importers, file];
    assert.ok(!importers.includes(file), `import cycle: ${chain.join(' -> ')}`);
    if (checked.has(file)) return;
    checked.add(file);
    for (const [, name = ''] of readFileSync(file, 'utf8').matchAll(/'(\.\.?\/[\w./-]+)\.js'/g)) {
      visit(join(dirname(file), `${name}.ts`), chain);
    }
  };
  visit('src/index.ts', []);
  assert.ok(checked.has('src/consumer/worker.ts'));
});
