// Compiles the TypeScript SDK into the folder npm, which is then a complete package. Run it from the root of the repository.
// Unlike the SDK's own build it omits the tests and the type check, so it needs none of their packages.
import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { guide } from './guide.mjs';

const source = 'sdk/typescript';
const target = 'sdk/packaging/npm';

function compile(folder, ...options) {
  const common = ['--project', `${source}/tsconfig.cjs.json`, '--noCheck', '--outDir', `${target}/dist/${folder}`];
  execFileSync(process.execPath, ['node_modules/typescript/bin/tsc', ...common, ...options], { stdio: 'inherit' });
}

rmSync(target, { recursive: true, force: true });
compile('cjs');
cpSync(`${target}/dist/cjs`, `${target}/dist/src`, { recursive: true }); // both formats have the same declarations
compile('src', '--module', 'es2022', '--declaration', 'false');
writeFileSync(`${target}/dist/cjs/package.json`, '{"type":"commonjs"}\n');
copyFileSync('LICENSE', `${target}/LICENSE`);
copyFileSync(`${source}/README.md`, `${target}/README.md`);
writeFileSync(`${target}/GUIDE.md`, guide('typescript'));

const manifest = JSON.parse(readFileSync(`${source}/package.json`, 'utf8'));
delete manifest.scripts; // they work only in the source folder
manifest.files.push('GUIDE.md');
writeFileSync(`${target}/package.json`, `${JSON.stringify(manifest, null, 2)}\n`);
